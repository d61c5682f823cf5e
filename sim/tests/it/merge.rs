//! `sim merge`, and the manifests in packaging/sweep/ whose logs it reads.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;

use serde_json::Value;
use tempfile::TempDir;
use villein_sim::search::random;

use super::with_slash;

const SIM: &str = env!("CARGO_BIN_EXE_sim");
const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/sweep");

/// Seeds that play quickly.
const SEEDS: &str = "49..55";

/// The output of one sweep over these seeds, and of its three shards.
static WHOLE: LazyLock<String> = LazyLock::new(|| sweep(&format!("--seeds {SEEDS}")));
static SHARDS: LazyLock<[String; 3]> =
    LazyLock::new(|| [0, 1, 2].map(|part| sweep(&format!("--seeds {SEEDS} --shard {part}/3"))));

/// The exit code and the outputs of a command.
#[derive(Debug)]
struct Ran {
    code: Option<i32>,
    out: String,
    err: String,
}

fn run(command: &mut Command) -> Ran {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().expect("it runs");
    let [out, err] = [stdout, stderr].map(|bytes| {
        let text = String::from_utf8(bytes).expect("text");
        with_slash(&with_slash(&text, "logs"), "sweep-failures")
    });
    Ran {
        code: status.code(),
        out,
        err,
    }
}

fn sim(words: &str) -> Command {
    let mut command = Command::new(SIM);
    command.args(words.split_whitespace());
    command
}

fn sweep(words: &str) -> String {
    run(&mut sim(&format!("sweep --jobs 1 --format json {words}"))).out
}

/// A working directory with the files logs/0, logs/1 and so on.
struct Logs(TempDir);

impl Logs {
    fn new(logs: &[impl AsRef<[u8]>]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        fs::create_dir(directory.path().join("logs")).expect("is created");
        for (number, log) in logs.iter().enumerate() {
            fs::write(directory.path().join(format!("logs/{number}")), log).expect("is written");
        }
        Self(directory)
    }

    /// Runs `sim merge`, with the first log as its standard input.
    fn merge(&self, words: &str) -> Ran {
        let first = fs::File::open(self.0.path().join("logs/0")).expect("a log");
        run(sim(&format!("merge {words}"))
            .current_dir(&self.0)
            .stdin(first))
    }

    fn scenario(&self, seed: u64) -> Option<String> {
        fs::read_to_string(
            self.0
                .path()
                .join(format!("sweep-failures/seed-{seed}.toml")),
        )
        .ok()
    }
}

#[track_caller]
fn assert_whole(logs: &[impl AsRef<[u8]>], whole: &str) {
    let merged = Logs::new(logs).merge("logs --format json");
    assert_eq!(
        (merged.code, &*merged.out),
        (Some(0), whole),
        "{}",
        merged.err
    );
}

/// Checks that exactly these commands are proposed, and that they complete the sweep.
#[track_caller]
fn assert_completed_by(logs: &[&str], wanted: &[&str]) {
    let (text, json) = (
        Logs::new(logs).merge("logs"),
        Logs::new(logs).merge("logs --format json"),
    );
    assert_eq!((text.code, json.code), (Some(2), Some(2)), "{text:?}");
    let commands = text
        .out
        .lines()
        .filter_map(|line| line.strip_prefix("  sim "));
    let commands: Vec<&str> = commands.collect();
    let wanted: Vec<String> = wanted
        .iter()
        .map(|words| format!("sweep {words} --format json"))
        .collect();
    assert_eq!(commands, wanted);
    let last = json.out.lines().last().expect("a line");
    let last: Value = serde_json::from_str(last).expect("JSON");
    assert_eq!(last["missing"][0]["command"], format!("sim {}", wanted[0]));
    let rest = commands.iter().map(|words| run(&mut sim(words)).out);
    let all: Vec<String> = logs.iter().map(ToString::to_string).chain(rest).collect();
    assert_whole(&all, &WHOLE);
}

/// Returns a log with other values in its first line.
fn changed(log: &str, changes: &[(&str, &str)]) -> String {
    let (first, rest) = log.split_once('\n').expect("a line");
    let mut first: Value = serde_json::from_str(first).expect("JSON");
    for &(key, value) in changes {
        first[key] = value.into();
    }
    format!("{first}\n{rest}")
}

#[test]
fn merged_shards_print_what_one_sweep_prints() {
    assert_whole(&*SHARDS, &WHOLE);
    let whole = run(&mut sim(&format!("sweep --seeds {SEEDS}"))).out;
    let (without_time, _) = whole.rsplit_once(", in ").expect("a time");
    let merged = Logs::new(&*SHARDS).merge("logs/2 - logs/1");
    assert_eq!(
        (merged.out, merged.err),
        (format!("{without_time}\n"), String::new())
    );
}

#[test]
fn a_missing_shard_is_named_with_the_command_that_plays_it() {
    assert_completed_by(&[&SHARDS[0], &SHARDS[2]], &["--seeds 49..53 --shard 1/3"]);
    let merged = Logs::new(&[&SHARDS[0], &SHARDS[2], ""]).merge("logs");
    assert!(
        merged.out.contains("no result for 2 of the 6 seeds 49..55"),
        "{merged:?}"
    );
    assert!(
        merged.out.contains("\nshard 1/3: 2 missing\n"),
        "{merged:?}"
    );
    assert!(merged.err.contains("logs/2: has no result"), "{merged:?}");
}

#[test]
fn a_shard_that_was_killed_in_a_line_keeps_its_finished_seeds() {
    let killed = &SHARDS[1][..SHARDS[1].find("\"range\"").expect("a key") + 200];
    assert_completed_by(
        &[killed, &SHARDS[0], &SHARDS[2]],
        &["--seeds 52..53 --shard 1/3"],
    );
    let merged = Logs::new(&[killed]).merge("logs");
    assert_eq!(
        merged.err,
        "warning: logs/0:2: skipped an incomplete line\n"
    );
}

#[test]
fn a_shard_that_met_its_time_limit_is_incomplete() {
    let stopped = sweep(&format!("--seeds {SEEDS} --time-limit 1ns"));
    assert_completed_by(&[&stopped], &["--seeds 50..55"]);
}

#[test]
fn a_log_that_lost_its_beginning_is_incomplete() {
    let (_, tail) = WHOLE.split_once('\n').expect("a line");
    assert_completed_by(&[tail], &["--seeds 49..50"]);
}

#[test]
fn a_retry_counts_once_also_behind_half_a_line() {
    for cut in [1, 8, 30, SHARDS[0].find('}').expect("an object") + 5] {
        let appended = format!("{}{}", &SHARDS[0][..cut], SHARDS[0]);
        assert_whole(&[&appended, &SHARDS[1], &SHARDS[1], &SHARDS[2]], &WHOLE);
    }
}

#[test]
fn prefixes_progress_and_other_bytes_are_skipped() {
    let prefix = "[pod/sim-sweep-0-x7k2p/sim] 2026-01-01T00:00:00Z";
    let noisy = |line| format!("{prefix} {line}\r\n{prefix} 1 of 2 seeds\n");
    let text: String = SHARDS.concat().lines().map(noisy).collect();
    assert_whole(&[[b"\xff\0\n", text.as_bytes()].concat()], &WHOLE);
}

#[test]
fn different_ranges_and_splits_must_cover_all_seeds_between_them() {
    let (low, high) = (sweep("--seeds 49..51"), sweep("--seeds 53..55"));
    assert_completed_by(&[&low, &high], &["--seeds 51..53"]);
    let even = sweep(&format!("--seeds {SEEDS} --shard 0/2"));
    assert_completed_by(
        &[&even, &SHARDS[0], &SHARDS[1]],
        &["--seeds 53..54 --shard 2/3"],
    );
    let merged = Logs::new(&[low]).merge(&format!("logs --seeds 0..{}", u64::MAX));
    assert_eq!(merged.code, Some(2), "{merged:?}");
}

#[test]
fn a_failing_seed_gets_its_scenario_also_if_others_are_missing() {
    let logs = Logs::new(&[changed(&SHARDS[1], &[("failure", "it broke")])]);
    let merged = logs.merge("logs");
    assert_eq!(merged.code, Some(1));
    let wanted = "seed 49: it broke\n  sim run sweep-failures/seed-49.toml\n";
    assert!(
        merged.out.contains(wanted) && merged.out.contains("incomplete"),
        "{merged:?}"
    );
    assert_eq!(
        logs.scenario(49),
        Some(format!("# it broke\n{}", random::scenario(49)))
    );
}

#[test]
fn a_seed_with_two_digests_fails() {
    let merged = Logs::new(&[&WHOLE, &changed(&WHOLE, &[("digest", "abc")])]).merge("logs");
    assert_eq!(merged.code, Some(1));
    assert!(
        merged.out.contains("seed 49: two runs differ"),
        "{merged:?}"
    );
    assert!(
        merged.out.contains("in logs/0:1, abc in logs/1:1"),
        "{merged:?}"
    );
}

#[test]
fn a_scenario_of_another_build_is_written_only_if_it_plays_the_same() {
    let first = WHOLE.split_inclusive('\n').next().expect("a line");
    let failed = changed(first, &[("build", "other"), ("failure", "it broke")]);
    let (same, other) = (
        Logs::new(&[&failed]),
        Logs::new(&[changed(&failed, &[("digest", "abc")])]),
    );
    assert_eq!(same.merge("logs").code, Some(1));
    let merged = other.merge("logs");
    assert!(
        merged.err.contains("seed 49: scenario not written"),
        "{merged:?}"
    );
    assert!(same.scenario(49).is_some() && other.scenario(49).is_none());
}

#[test]
fn a_log_from_powershell_is_read() {
    let text = format!("\u{feff}{}", WHOLE.replace('\n', "\r\n"));
    let log = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    assert_whole(&[log], &WHOLE);
}

#[test]
fn unusable_input_is_refused_with_its_place() {
    for (log, words, wanted) in [
        (
            &*changed(&WHOLE, &[("build", "b")]),
            "logs",
            "logs/1:1: run by build b, but logs/0:1 by",
        ),
        (
            &changed(&WHOLE, &[("shard", "x")]),
            "logs",
            "logs/1:1: \"shard\" is absent or invalid",
        ),
        ("seeds     6 run, 0 failed\n", "logs/1", "--format json"),
        ("", "logs nothing", "nothing: cannot be read"),
    ] {
        let merged = Logs::new(&[&WHOLE, log]).merge(words);
        assert_eq!((merged.code, &*merged.out), (Some(2), ""), "{merged:?}");
        assert!(merged.err.contains(wanted), "{merged:?}");
    }
}

/// Returns the command of a task of a job array, with the variables that Slurm sets.
fn slurm_task(task: u64, array: &[u64], arguments: &[&str]) -> Command {
    let mut command = Command::new("sh");
    command
        .arg(format!("{MANIFESTS}/slurm.sbatch"))
        .arg(SIM)
        .args(arguments);
    for (name, value) in [
        ("SLURM_ARRAY_TASK_ID", task),
        ("SLURM_ARRAY_TASK_COUNT", array.len() as u64),
        ("SLURM_ARRAY_TASK_MIN", array[0]),
        ("SLURM_ARRAY_TASK_MAX", array[array.len() - 1]),
        ("SLURM_CPUS_PER_TASK", 1),
    ] {
        command.env(name, value.to_string());
    }
    command
}

#[cfg_attr(windows, ignore = "needs a POSIX shell")]
#[test]
fn the_tasks_of_the_slurm_array_play_the_whole_sweep() {
    let array = [0, 1, 2];
    let logs = array.map(|task| run(&mut slurm_task(task, &array, &[SEEDS])).out);
    assert_whole(&logs, &WHOLE);
}

#[cfg_attr(windows, ignore = "needs a POSIX shell")]
#[test]
fn a_part_of_the_slurm_array_needs_the_number_of_shards() {
    assert_eq!(
        run(&mut slurm_task(2, &[0, 2], &[SEEDS, "3"])).out,
        SHARDS[2]
    );
    for array in [&[0, 2][..], &[1, 2, 3]] {
        let ran = run(&mut slurm_task(2, array, &[SEEDS]));
        assert_eq!(ran.code, Some(2));
        assert!(ran.err.contains("give the number of shards"), "{ran:?}");
    }
}

#[cfg_attr(windows, ignore = "there is no SIGTERM")]
#[test]
fn sigterm_ends_a_task_with_its_results_and_not_as_a_success() {
    let mut command = slurm_task(0, &[0], &["49..1000000"]);
    let mut task = command.stdout(Stdio::piped()).spawn().expect("it runs");
    let (mut output, mut log) = (
        BufReader::new(task.stdout.take().expect("a pipe")),
        String::new(),
    );
    output.read_line(&mut log).expect("a line");
    run(Command::new("sh").args(["-c", &format!("kill -TERM {}", task.id())]));
    output.read_to_string(&mut log).expect("text");
    assert_eq!(task.wait().expect("it ends").code(), Some(143));
    let last: Value = serde_json::from_str(log.lines().last().expect("a line")).expect("JSON");
    let wanted = format!("sim sweep --seeds {}..1000000 --format json", last["next"]);
    let merged = Logs::new(&[log]).merge("logs");
    assert!(
        merged.code == Some(2) && merged.out.contains(&wanted),
        "{merged:?}"
    );
}

/// Returns the items of the first list under `key` in a YAML text, with one line for each field.
fn yaml_list<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text
        .lines()
        .skip_while(|line| line.trim() != format!("{key}:"));
    let depth = indent(lines.next().expect("the key is there"));
    let items = lines.take_while(|line| indent(line) > depth);
    items
        .map(|line| line.trim().trim_start_matches("- "))
        .collect()
}

/// Returns the value of the first `key` in a YAML text.
fn yaml_value<'a>(text: &'a str, key: &str) -> &'a str {
    let value = |line: &'a str| line.trim().strip_prefix(key)?.strip_prefix(": ");
    text.lines()
        .find_map(value)
        .expect("the key is there")
        .trim_matches('"')
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_the_pods_of_the_kubernetes_job_play_the_whole_sweep() {
    let job = fs::read_to_string(format!("{MANIFESTS}/job.yaml")).expect("the manifest");
    assert_eq!(yaml_value(&job, "completionMode"), "Indexed");
    let pods: u64 = yaml_value(&job, "completions").parse().expect("a number");
    let (args, env) = (yaml_list(&job, "args"), yaml_list(&job, "env"));
    assert!(args.contains(&&*format!("--out={}", yaml_value(&job, "mountPath"))));
    let (seeds, volume) = (
        format!("49..{}", 50 + pods),
        tempfile::tempdir().expect("a directory"),
    );
    let pod = |index: u64| {
        let index = index.to_string();
        let variable = |pair: &[&'_ str]| match yaml_value(pair[0], "name") {
            "SEEDS" => ("SEEDS".to_owned(), seeds.clone()),
            name => (name.to_owned(), yaml_value(pair[1], "value").to_owned()),
        };
        let mut variables: Vec<_> = env.chunks(2).map(variable).collect();
        variables.push(("JOB_COMPLETION_INDEX".to_owned(), index));
        // Kubernetes replaces $(NAME) without a shell, and leaves unknown names as they are.
        let expand = |arg: &&str| {
            let arg = arg.replace("=/", &format!("={}/", volume.path().display()));
            let replace = |arg: String, (name, value): &(String, String)| {
                arg.replace(&format!("$({name})"), value)
            };
            variables.iter().fold(arg, replace)
        };
        let ran = run(Command::new(SIM).args(args.iter().map(expand)));
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.out
    };
    let logs: Vec<String> = (0..pods).map(pod).collect();
    assert_whole(&logs, &sweep(&format!("--seeds {seeds}")));
}

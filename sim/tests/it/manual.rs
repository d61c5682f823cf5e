//! The README and the manual show what the simulator really prints, and code that runs.

use super::incident::sim;
use super::shipped;

#[test]
fn partition() {
    insta::assert_snapshot!(villein_sim::snapshot("../scenarios/partition.toml").unwrap());
}

#[test]
#[rustfmt::skip]
fn a_node_asks_its_driver_to_connect() -> Result<(), Box<dyn std::error::Error>> {
    use villein_core::*;

    let address: std::net::SocketAddr = "10.0.0.1:7946".parse()?;
    let config = Config::new("a".into(), address.into(), Profile::Lan);
    let seed = Seed::simulated(7); // In production: Seed::from_entropy with fresh random bytes.
    let mut node = Node::new(config, seed, Time::ZERO, Saved::default())?;

    let command = Command::Join { targets: vec!["10.0.0.2".into()], replay: false };
    let stimulus = Stimulus::Command { id: RequestId(1), command };
    let outputs = node.handle(Input { at: Time::ZERO, stimulus });

    // The node opens no socket. It asks its driver to.
    assert!(outputs.iter().any(|it| matches!(it, Output::Stream { action: StreamAction::Connect(_), .. })));
    Ok(())
}

fn blocks<'a>(page: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    page.split("```")
        .filter_map(move |it| it.strip_prefix(language))
}

#[test]
fn the_rust_blocks_of_the_readme_are_tests() {
    let page = std::fs::read_to_string(shipped().join("..").join("README.md")).unwrap();
    let compact = |code: &str| String::from_iter(code.split_whitespace());
    let here = compact(include_str!("manual.rs")).replace("../scenarios/", "tests/");
    let doctests = compact(&include_str!("../../../runtime-mio/src/lib.rs").replace("//!", ""));
    let shown = Vec::from_iter(blocks(&page, "rust"));
    assert_eq!(shown.len(), 3);
    for code in shown {
        let wanted = compact(code);
        assert!(
            here.contains(&wanted) || doctests.contains(&wanted),
            "{code}"
        );
    }
}

/// Runs each `$ sim run` of a page, with the page's first scenario saved as `file`. Rewrites the page
/// and fails if an output has changed. Of a text report, pages show only the timeline.
fn check_outputs(page: &str, file: Option<&str>) {
    let path = shipped().join("..").join(page);
    let old = std::fs::read_to_string(&path).unwrap();
    let dir = tempfile::tempdir().unwrap();
    if let Some(file) = file {
        super::write(&dir, file, blocks(&old, "toml\n").next().unwrap());
    }
    let (mut new, mut is_output, mut commands) = (String::new(), false, 0);
    for line in old.lines() {
        is_output &= line != "```";
        if let Some(words) = line.strip_prefix("$ sim ") {
            // The recipe for a deployed configuration begins with this command.
            let power = blocks(&old, "toml\n")
                .find(|it| it.contains("agent_config"))
                .filter(|_| words.ends_with("--suggest"));
            if let Some(text) = power {
                super::write(&dir, "tests/power.toml", text);
                super::write(&dir, "agent.json", blocks(&old, "json\n").next().unwrap());
            }
            for name in words
                .split(' ')
                .filter_map(|it| it.strip_prefix("scenarios/"))
            {
                let text = std::fs::read_to_string(shipped().join(name)).unwrap();
                super::write(&dir, &format!("scenarios/{name}"), &text);
            }
            let (_, output) = sim(&dir, words);
            if let Some(text) = power {
                super::write(&dir, "tests/power.toml", &format!("{text}{output}"));
            }
            new += &format!("{line}\n");
            for shown in output.split("\n\n").nth(1).unwrap_or(&output).lines() {
                // A suggested command has the path of the binary, and the quotes of the system.
                let shown = match shown.split_once(env!("CARGO_BIN_EXE_sim")) {
                    Some((_, words)) => format!("sim{}", words.replace(['"', '\''], "")),
                    None => shown.to_owned(),
                };
                new += &(super::with_slash(&shown, "tests") + "\n");
            }
            (is_output, commands) = (true, commands + 1);
        } else if !is_output {
            new += &format!("{line}\n");
        }
    }
    assert!(commands > 0);
    if new != old {
        std::fs::write(&path, new).unwrap();
        panic!("{page} was out of date, and has been rewritten: check its text, and commit it");
    }
}

#[test]
fn the_readme_has_real_output() {
    check_outputs("README.md", Some("tests/partition.toml"));
}

#[test]
fn the_lessons_have_real_output() {
    check_outputs("docs/how-gossip-works.md", None);
}

#[test]
fn the_introduction_has_real_output() {
    check_outputs("docs/simulator/README.md", Some("split.toml"));
}

#[test]
fn the_page_on_snapshots_has_real_output() {
    check_outputs(
        "docs/simulator/snapshot-tests.md",
        Some("tests/retry-join.toml"),
    );
}

#[test]
fn the_page_on_configuration_tests_has_real_output() {
    check_outputs("docs/simulator/configuration-tests.md", None);
}

#[test]
fn help_is_wrapped_and_completions_have_the_flags() {
    let dir = tempfile::tempdir().unwrap();
    let (_, help) = sim(&dir, "run --help");
    assert!(
        help.lines().all(|line| line.chars().count() <= 100),
        "{help}"
    );
    let (code, script) = sim(&dir, "completion bash");
    assert!(code == 0 && script.contains("--snapshot"), "{script}");
}

#[test]
fn the_snapshot_beside_the_shipped_partition_is_current() {
    let stored = std::fs::read_to_string(shipped().join("partition.snap")).unwrap();
    assert_eq!(
        villein_sim::snapshot(shipped().join("partition.toml")).unwrap(),
        stored
    );
}

#[cfg(target_os = "linux")]
#[test]
fn bash_is_left_to_complete_files() {
    let Some(bash) = villein_testing::installed("bash") else {
        return;
    };
    let (_, script) = sim(&tempfile::tempdir().unwrap(), "completion bash");
    for (words, wanted) in [
        ("run ''", ""),
        ("run --previous ''", ""),
        ("run --ju", "--junit"),
        ("run --snapshot ''", "check update"),
        ("in", "init"),
    ] {
        let press_tab = format!(
            r#"{script}
            COMP_WORDS=(sim {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _sim_or_files sim "${{COMP_WORDS[-1]}}" "${{COMP_WORDS[-2]}}"; echo -n "${{COMPREPLY[*]}}""#
        );
        let output = std::process::Command::new(&bash)
            .args(["-c", &press_tab])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), wanted, "{words}");
    }
}

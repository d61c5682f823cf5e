//! `sim init`: writes scenarios that protect an agent's configuration.
//!
//! Users cannot know which scenarios a harmful edit would fail, so `scenarios.rs` has a fixed set. Its
//! sizes and times follow from the configuration (`cluster.rs`), and each is tried before it is written.
//!
//! Invariants:
//! - A written scenario passes with the seeds of the printed command, and with other seeds even if its
//!   deadlines are shorter.
//! - No existing file changes.

pub(crate) mod agent_flags;
mod cluster;
mod effort;
mod scenarios;
mod tags;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::AtomicBool;

use villein_sim::report::{command, quoted};
use villein_sim::scenario::Scenario;
use villein_sim::{escaped_lines, snapshots};

use self::cluster::Cluster;
use self::scenarios::{MESSAGES, ROLLOUT, TEMPLATES, Template};
use super::progress::Progress;
use crate::commands::{configs, console};

/// The seeds of the printed command.
const CHECKED_SEEDS: Range<u64> = 0..5;
/// The seeds that must pass with three quarters of each deadline.
const MARGIN_SEEDS: Range<u64> = 5..10;
/// The deadlines that are tried if the usual ones fail, in percent of those.
const LONGER_DEADLINES: [u32; 2] = [200, 400];

/// Write scenarios that fail after a harmful edit of your agents' configuration.
///
/// They cover failures, a partition, late join targets, a cold start, messages, idle traffic and a
/// rollout. A scenario that the configuration does not survive today is omitted, with advice. Existing
/// files are kept, so you can run this again to add it later.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  sim init agent.json --nodes 20 --out tests
  sim init deploy/conf.d --nodes 50")]
pub(crate) struct Init {
    /// The files or directories of one host, merged as by `serf agent` (default: no settings).
    #[arg(value_name = "CONFIG")]
    configs: Vec<PathBuf>,
    /// Size of the simulated cluster, from 3 to 200.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(3..=200))]
    nodes: u32,
    /// Directory for the scenarios and their snapshots.
    #[arg(long, value_name = "DIR", default_value = "tests")]
    out: PathBuf,
    /// Seeds to run at a time (default: one per core).
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
}

/// A scenario that has passed.
struct Test {
    scenario: String,
    snapshot: String,
}

impl Init {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        console::complain(configs::unrendered_templates(&self.configs));
        console::complain(configs::warnings([&*self.configs]));
        let mut cluster = Cluster::read(&self.configs, self.nodes)?;
        if self.configs.is_empty() {
            print(["No configuration file was named, so the scenarios test the default settings."]);
        }
        std::fs::create_dir_all(&self.out)
            .map_err(|error| format!("{}: cannot be created: {error}", self.out.display()))?;
        cluster.locate(&self.path(&ROLLOUT));
        print([format!(
            "Trying {} scenarios with {} nodes.",
            TEMPLATES.len(),
            self.nodes
        )]);
        if !self.configs.is_empty() {
            print_assumptions(&cluster);
        }
        for template in &TEMPLATES {
            self.add(template, &cluster)?;
        }
        self.print_commands();
        Ok(ExitCode::SUCCESS)
    }

    fn path(&self, template: &Template) -> PathBuf {
        self.out.join(template.name).with_extension("toml")
    }

    /// Writes a scenario and its snapshot, or says why not.
    fn add(&self, template: &Template, cluster: &Cluster) -> Result<(), String> {
        let path = self.path(template);
        let snapshot = path.with_extension("snap");
        if let Some(existing) = [&path, &snapshot]
            .iter()
            .find(|it| it.symlink_metadata().is_ok())
        {
            let (existing, name) = (existing.display(), template.name);
            print([format!(
                "kept      {existing} exists; to renew it, delete {name}.toml and {name}.snap"
            )]);
            if Scenario::read(&path).is_ok_and(|text| !cluster.is_used_in(&path, &text)) {
                print(["          warning: its agent_config names other files than this command"]);
            }
            return Ok(());
        }
        let name = path.display().to_string();
        let attempt = |percent| self.attempt(template, cluster, percent);
        let result = attempt(100).or_else(|failure| {
            let mut percents = LONGER_DEADLINES.into_iter();
            percents
                .find_map(|percent| attempt(percent).ok())
                .ok_or(failure)
        });
        match result {
            Ok(test) => {
                super::write_file(&path, &test.scenario)?;
                // The next run would keep a scenario that lacks its snapshot.
                super::write_file(&snapshot, &test.snapshot)
                    .inspect_err(|_| _ = std::fs::remove_file(&path))?;
                print([format!("wrote     {name}")]);
                if template.name == MESSAGES.name {
                    print_unchecked_tags(cluster);
                }
            }
            Err(failure) => {
                let advice = (template.advice)(cluster).map_or(failure, str::to_owned);
                print([format!(
                    "omitted   {name}, because the configuration fails it today:"
                )]);
                print(advice.lines().map(|line| format!("          {line}")));
            }
        }
        Ok(())
    }

    /// Tries a scenario with deadlines of some length. The error is its failure.
    fn attempt(
        &self,
        template: &Template,
        cluster: &Cluster,
        percent: u32,
    ) -> Result<Test, String> {
        let threads = super::threads(self.jobs);
        let progress = Progress::new(MARGIN_SEEDS.end, "seeds");
        let take = |percent, seeds: Range<u64>| {
            let text = (template.write)(cluster, &cluster.deadlines(percent));
            let file = self.path(template).display().to_string();
            let scenario = Scenario::parse(&file, &text).map_err(|error| error.message())?;
            let each = |done| progress.reach(seeds.start + done);
            let taken = snapshots::take_all(
                &scenario,
                seeds.clone(),
                threads,
                &AtomicBool::new(false),
                &each,
            );
            let problem = match taken.as_deref() {
                Ok([only]) => {
                    return Ok(Test {
                        scenario: text,
                        snapshot: only.text.clone(),
                    });
                }
                Ok(_) => "The outcome depends on chance.",
                Err(failed) => &failed.summary,
            };
            Err(format!(
                "{problem}\nTry the defaults of the settings for {}.",
                scenario.title
            ))
        };
        let result = take(percent, CHECKED_SEEDS).and_then(|test| {
            take(percent * 3 / 4, MARGIN_SEEDS)?;
            Ok(test)
        });
        progress.finish();
        result
    }

    fn print_commands(&self) {
        let (out, seeds) = (self.out.to_string_lossy(), format!("{CHECKED_SEEDS:?}"));
        let check = command(["run", &out, "--seeds", &seeds, "--snapshot=check"]);
        print([
            "",
            "Commit the scenarios and their snapshots, and run this in CI:",
            &format!("  {check}"),
        ]);
        if self.configs.is_empty() {
            return print([
                "warning: no configuration file was read, so these scenarios notice no edit of yours.",
                "To test a file, delete them, and name it: sim init agent.json",
            ]);
        }
        if !self.path(&ROLLOUT).exists() {
            return;
        }
        print(["To catch an edit that splits the cluster during its rollout, such as a new key,"]);
        match &self.configs[..] {
            // `git show` follows no link.
            [file]
                if file.is_file()
                    && file.is_relative()
                    && !file.ancestors().any(Path::is_symlink) =>
            {
                let deployed = quoted(&format!("origin/main:./{}", file.display()));
                print([
                    "also give it the deployed configuration:",
                    &format!("  git show {deployed} > /tmp/old.json"),
                    &format!("  {check} --previous /tmp/old.json"),
                ]);
            }
            _ => print(["add --previous with the deployed version of each file or directory."]),
        }
    }
}

/// Says where the scenarios have to test less than usual.
fn print_assumptions(cluster: &Cluster) {
    let per_host = cluster.node.per_host_keys();
    if !per_host.is_empty() {
        print([
            &format!(
                "The scenarios assume that each host has its own {}.",
                per_host.join(", ")
            ),
            "If all hosts share this file, remove those keys from it and from per_host in the scenarios.",
        ]);
    }
    if !cluster.has_join_targets {
        print(["The configuration has no join targets, so the scenarios supply a retry-join."]);
    }
    for port in cluster.node.needed_join_ports().keys() {
        print([
            &format!(
                "warning: the join targets have port {port}, on which no agent listens. The scenarios"
            ),
            "assume that a load balancer translates it. Without one, a new host cannot join.",
        ]);
    }
    if cluster.forgets_on_sigterm() {
        print([
            "After SIGTERM, an agent can only come back while a join target is up, so the cold",
            "start does not test that. Set rejoin_after_leave, and then renew cold-start.toml.",
        ]);
    }
}

/// Names the tags whose change the scenario for messages would not notice.
fn print_unchecked_tags(cluster: &Cluster) {
    let filter = scenarios::tag_filter(cluster);
    if !filter.any_value.is_empty() {
        let names = filter.any_value.join(", ");
        print([
            &format!("          It accepts any value of these tags: {names}"),
            r#"          To require one, replace its "." by "^VALUE$", and update the snapshot."#,
        ]);
    }
    if !filter.omitted.is_empty() {
        let names = filter.omitted.join(", ");
        print([format!(
            "          Its query has no room to check these tags: {names}"
        )]);
    }
}

fn print(lines: impl IntoIterator<Item: AsRef<str>>) {
    console::print(&escaped_lines(lines));
}

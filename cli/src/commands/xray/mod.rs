//! The `serf xray` command: asks each member of any memberlist cluster for its member list, without
//! joining. docs/reference/serf-xray.md lists the rules that keep this harmless.

// Each module imports only from those that follow it.

mod watch;

mod page;

mod json;

mod text;

mod links;

mod picture;

mod names;

mod walk;

mod servers;

mod shared;

mod ask;

mod product;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use villein::internal::os::address::TargetNames;
use villein_core::JoinTarget;

use super::{ClientCommand, Failure, run_client, stopwatch};
use crate::go;
use crate::output::{Form, OutputArgs, shown};
use crate::ui;
use ask::Asker;
use picture::{Kind, Picture};
use product::ProductArgs;
use walk::{Limits, Survey};

/// Asks each member of a running cluster for its member list, without joining it, and shows where
/// they disagree. Tested with Serf, Consul, Nomad and Alertmanager. Support for MetalLB, Loki, Mimir
/// and Tempo is untested. The exit code is 0 if all agree, 2 if they disagree or a member does not
/// respond, and 1 if no member could be reached.
#[derive(Debug, Parser)]
#[command(
    about = "Shows each member's view of any memberlist cluster",
    long_about
)]
#[command(override_usage = "serf xray [options] address ...")]
#[command(
    after_help = "serf xray -keyring-file=/var/lib/serf/keyring.json 10.0.0.1\n\
                        serf xray -as=alertmanager -links am-1\n\
                        serf xray -watch=1s -report=cluster.html 10.0.0.1"
)]
pub(crate) struct Xray {
    #[command(flatten)]
    product: ProductArgs,
    /// Also test the UDP links between members; takes about a second per member
    #[arg(long)]
    links: bool,
    /// Scan repeatedly at this interval, and print the changes; -watch alone means 5s
    #[arg(long, value_name = "DURATION")]
    watch: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
    /// Also write an HTML report of the members' views over time
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Do not shorten lists, and show the tables even if all members agree
    #[arg(long)]
    all: bool,
    /// Timeout for connecting, and for each response
    #[arg(long, value_name = "DURATION", default_value = "3s")]
    timeout: String,
    /// Number of members to ask at the same time, 1 to 32
    #[arg(long, value_name = "N", default_value_t = 8)]
    parallel: u64,
    /// Ask only a sample of the members if all responses together would exceed this size
    #[arg(long, value_name = "SIZE", default_value = "64MB")]
    budget: String,
}

const PARALLEL_MAX: u64 = 32;
/// Time between two looks. One look is not taken at one moment, so only what both show is a finding.
const SECOND_LOOK: Duration = Duration::from_secs(2);

/// Runs the command.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    let word = |(place, word): (usize, &OsString)| {
        let next = words.get(place + 1).and_then(|next| next.to_str());
        let has_value = next.is_some_and(|next| go::duration::parse(next).is_ok());
        let is_bare = (word == "-watch" || word == "--watch") && !has_value;
        if let Some(number) = next.filter(|next| is_bare && next.parse::<u32>().is_ok()) {
            ui::warn(format!(
                "'{number}' is read as an address. To set the interval, write -watch={number}s"
            ));
        }
        if is_bare {
            "-watch=5s".into()
        } else {
            word.clone()
        }
    };
    run_client::<Xray>(&Vec::from_iter(words.iter().enumerate().map(word)))
}

impl ClientCommand for Xray {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        if operands.is_empty()
            || operands
                .iter()
                .any(|word| word.as_encoded_bytes().starts_with(b"-"))
        {
            return Err(Failure::Misused(
                "At least one address is needed, and flags must come before it.",
            ));
        }
        if !(1..=PARALLEL_MAX).contains(&self.parallel) {
            return Err(format!(
                "invalid -parallel {}: expected 1 to {PARALLEL_MAX}",
                self.parallel
            )
            .into());
        }
        if self.links && self.watch.is_some() {
            return Err("-links and -watch cannot be used together"
                .to_owned()
                .into());
        }
        let form = self.output.form()?;
        let interval = self
            .watch
            .as_deref()
            .map(|text| duration("-watch", text))
            .transpose()?;
        let limits = Limits {
            parallel: self.parallel as usize,
            bytes: bytes(&self.budget)?,
            is_watching: interval.is_some(),
        };
        if self.budget.parse().is_ok_and(|bytes: u64| bytes < 10_000) {
            ui::warn(format!(
                "-budget={0} means {0} bytes. For megabytes, write -budget={0}MB",
                self.budget
            ));
        }
        let asker = Asker::new(&self.product, duration("-timeout", &self.timeout)?)?;
        if self.links && asker.product.is_tcp_only {
            return Err(format!(
                "-links needs UDP, which {} does not use",
                asker.product.name
            )
            .into());
        }
        let seeds = resolve(&operands, asker.product.port)?;
        let heading =
            Vec::from_iter(operands.iter().map(|word| shown(word.as_encoded_bytes()))).join(" ");
        let mut page = self
            .report
            .map(|path| page::History::new(path, heading))
            .transpose()?;
        let mut survey = Survey::new(&asker, limits);
        survey.look(&seeds)?;
        let agree = match interval {
            Some(interval) => watch::watch(survey, &seeds, interval, (form, self.all), page)?,
            None => {
                let mut picture = confirmed(&mut survey);
                let links = self
                    .links
                    .then(|| test_links(&mut survey, &seeds, &mut picture))
                    .transpose()?;
                match form {
                    Form::Text => {
                        ui::print(text::render(&survey, &picture, links.as_ref(), self.all))
                    }
                    Form::Json => {
                        let json =
                            go::json::render(&json::render(&survey, &picture, links.as_ref()));
                        ui::print_exact(json.map_err(|error| format!("Encoding error: {error}"))?);
                    }
                }
                if let Some(page) = &mut page {
                    page.add(&survey, &picture, &[]);
                    page.write(&survey, &picture)?;
                }
                picture.findings.is_empty()
            }
        };
        if agree { Ok(()) } else { Err(Failure::Faults) }
    }
}

/// Returns the picture with those findings that a second look at their members shows, too.
fn confirmed(survey: &mut Survey<'_>) -> Picture {
    let first = Picture::new(survey);
    if first.findings.is_empty() {
        return first;
    }
    let involved = BTreeSet::from_iter(
        first
            .findings
            .iter()
            .flat_map(|finding| &finding.involved)
            .copied(),
    );
    if !involved.is_empty() {
        wait(SECOND_LOOK, || false);
        survey.look_again(involved);
    }
    let mut second = Picture::new(survey);
    second.confirm(&first.keys());
    second
}

/// Tests the links. If a member stops meanwhile, a new scan shows whether it has left or crashed.
fn test_links(
    survey: &mut Survey<'_>,
    seeds: &[SocketAddr],
    picture: &mut Picture,
) -> Result<links::Links, String> {
    let links = links::test(survey, picture)?;
    if !picture.stopped.is_empty() {
        // If nobody answers any more, the picture has a finding about that.
        _ = survey.look(seeds);
        let before = std::mem::replace(picture, confirmed(survey));
        picture.findings.extend(
            before
                .findings
                .into_iter()
                .filter(|it| it.kind == Kind::Link),
        );
        picture.stopped = before.stopped;
    }
    Ok(links)
}

/// Waits for a time, or until `is_over`.
fn wait(time: Duration, is_over: impl Fn() -> bool) {
    const STEP: Duration = Duration::from_millis(50);
    let began = stopwatch();
    while let Some(left) = time.checked_sub(began.elapsed()).filter(|_| !is_over()) {
        std::thread::park_timeout(left.min(STEP));
    }
}

/// Returns all addresses of the operands, each once. An unknown host is only a warning if there are others.
fn resolve(operands: &[OsString], port: u16) -> Result<Vec<SocketAddr>, String> {
    let (mut seeds, mut unknown, mut names) = (Vec::new(), Vec::new(), TargetNames::default());
    for operand in operands {
        let wrong = |problem| {
            format!(
                "invalid address '{}': {problem}",
                shown(operand.as_encoded_bytes())
            )
        };
        if operand.to_string_lossy().contains('/') {
            return Err(wrong(
                "expected HOST or HOST:PORT, not a URL or a range".to_owned(),
            ));
        }
        let (host, port) = JoinTarget::new(operand.as_encoded_bytes())
            .host_and_port(port)
            .map_err(wrong)?;
        let found = names.look_up(&host, port);
        let found = found.map_err(|error| unknown.push(wrong(error)));
        for addr in found.into_iter().flatten() {
            if !seeds.contains(&addr) {
                seeds.push(addr);
            }
        }
    }
    if seeds.is_empty() {
        return Err(unknown.join("\n"));
    }
    unknown.into_iter().for_each(ui::complain);
    Ok(seeds)
}

fn duration(flag: &str, text: &str) -> Result<Duration, String> {
    match go::duration::parse(text).map(u64::try_from) {
        Ok(Ok(nanos @ 1..)) => Ok(Duration::from_nanos(nanos)),
        _ => Err(format!(
            "invalid {flag} '{text}': expected a positive duration such as 3s or 500ms"
        )),
    }
}

/// Parses a size such as `64MB`.
fn bytes(text: &str) -> Result<usize, String> {
    let (number, unit) = text.split_at(
        text.find(|sign: char| !sign.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "k" | "kb" => Some(1_000),
        "m" | "mb" => Some(1_000_000),
        "g" | "gb" => Some(1_000_000_000),
        "kib" => Some(1 << 10),
        "mib" => Some(1 << 20),
        "gib" => Some(1 << 30),
        _ => None,
    };
    let bytes = number
        .parse::<usize>()
        .ok()
        .zip(unit)
        .and_then(|(number, unit)| number.checked_mul(unit));
    bytes
        .filter(|&bytes| bytes > 0)
        .ok_or_else(|| format!("invalid -budget '{text}': expected a size such as 64MB or 500kB"))
}

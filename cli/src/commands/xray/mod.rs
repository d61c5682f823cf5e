//! The `serf xray` command: asks each member of any memberlist cluster for its member list, without
//! joining. It uses only the core's wire formats, and no node. These rules keep it harmless:
//!
//! - It sends no state, and contacts only the addresses that the user passes and those that members list.
//! - It asks one member first, and stops there if the key or label is wrong.
//! - It pings a member first, and asks for no list if the member doesn't answer or predates mid-2015.
//! - Only `-links` sends UDP packets, at a rate of one per second to each member.
//! - Events, Alertmanager's silences and encryption keys are printed only as counts and fingerprints.
//!
//! One *scan* asks all members. Their answers come from different moments, so a disagreement is a
//! *finding* only if a second scan shows it too.
//!
//! | File | Job |
//! |---|---|
//! | `watch.rs` | Repeats the scan, and prints what changes |
//! | `page.rs`, `json.rs`, `text.rs` | Show the result |
//! | `links.rs` | Tests UDP between the members |
//! | `picture.rs` | Turns the answers into findings, without any I/O |
//! | `names.rs` | Sorts and shortens the names of members |
//! | `walk.rs` | Asks all members, and keeps their answers in a `Survey` |
//! | `servers.rs`, `shared.rs` | Read what only some products have in an answer |
//! | `ask.rs` | Asks one member |
//! | `product.rs` | Ports, keys and transports. A new product is a row there |
//! | `progress.rs` | The progress line on a terminal |
//!
//! Each file imports only from those below it. `dev/stress/xray.py` checks the command against
//! faults of the network, with both kinds of agent, and `dev/stress/xray_products.py` on Consul and
//! Nomad.

mod ask;
mod json;
mod links;
mod names;
mod page;
mod picture;
mod product;
mod progress;
mod servers;
mod shared;
mod text;
mod walk;
mod watch;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use villein::internal::os::resolve::Query;
use villein_core::JoinTarget;
use villein_core::internal::go;

use crate::client::{ClientCommand, Failure, run_client, stopwatch};
use crate::output::{self, Form, OutputArgs, shown};
use crate::ui;
use ask::Asker;
use page::History;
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
/// Time before the scan that confirms the findings.
const CONFIRM_AFTER: Duration = Duration::from_secs(2);

/// How to print the result.
#[derive(Clone, Copy)]
struct Style {
    form: Form,
    /// The flag `-all`.
    all: bool,
}

/// Runs the command.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    run_client::<Xray>(&with_watch_interval(words))
}

/// Gives a `-watch` without a value its default. Go's rules have no optional values, so the flag
/// would otherwise take the address.
fn with_watch_interval(words: &[OsString]) -> Vec<OsString> {
    let mut completed = words.to_vec();
    for (index, word) in words.iter().enumerate() {
        let next = words.get(index + 1).and_then(|next| next.to_str());
        let has_value = next.is_some_and(|next| go::duration::parse(next).is_ok());
        if (word != "-watch" && word != "--watch") || has_value {
            continue;
        }
        if let Some(number) = next
            && number.parse::<u32>().is_ok()
        {
            ui::warn(format!(
                "'{number}' is read as an address. To set the interval, write -watch={number}s"
            ));
        }
        completed[index] = "-watch=5s".into();
    }
    completed
}

impl ClientCommand for Xray {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        if operands.is_empty() || operands.iter().any(crate::args::is_flag) {
            return Err(Failure::BadOperands(
                "At least one address is needed, and flags must come before it.",
            ));
        }
        self.check_flags()?;
        let style = Style {
            form: self.output.form()?,
            all: self.all,
        };
        let interval = match &self.watch {
            Some(text) => Some(duration("-watch", text)?),
            None => None,
        };
        let limits = self.limits()?;
        let asker = Asker::new(&self.product, duration("-timeout", &self.timeout)?)?;
        if self.links && asker.product.is_tcp_only {
            let product = asker.product.name;
            return Err(format!("-links needs UDP, which {product} does not use").into());
        }
        let seeds = resolve(&operands, asker.product.port)?;
        let addresses = Vec::from_iter(operands.iter().map(|word| shown(word.as_encoded_bytes())));
        let page = match self.report {
            Some(path) => Some(History::new(path, addresses.join(" "))?),
            None => None,
        };
        let mut survey = Survey::new(&asker, limits);
        survey.scan(&seeds)?;
        let last = match interval {
            Some(interval) => watch::watch(survey, &seeds, interval, style, page)?,
            None => report_once(survey, &seeds, self.links, style, page)?,
        };
        if last.findings.is_empty() {
            Ok(())
        } else {
            Err(Failure::Faults)
        }
    }
}

impl Xray {
    fn check_flags(&self) -> Result<(), String> {
        if !(1..=PARALLEL_MAX).contains(&self.parallel) {
            return Err(format!(
                "invalid -parallel {}: expected 1 to {PARALLEL_MAX}",
                self.parallel
            ));
        }
        if self.links && self.watch.is_some() {
            return Err("-links and -watch cannot be used together".to_owned());
        }
        Ok(())
    }

    fn limits(&self) -> Result<Limits, String> {
        let budget = &self.budget;
        let Some(bytes) = parse_size(budget) else {
            return Err(format!(
                "invalid -budget '{budget}': expected a size such as 64MB or 500kB"
            ));
        };
        if budget.parse().is_ok_and(|bytes: u64| bytes < 10_000) {
            ui::warn(format!(
                "-budget={budget} means {budget} bytes. For megabytes, write -budget={budget}MB"
            ));
        }
        Ok(Limits {
            parallel: self.parallel as usize,
            bytes,
            is_watching: self.watch.is_some(),
        })
    }
}

/// Goes on from the first scan without `-watch`: confirms the findings, and prints them.
fn report_once(
    mut survey: Survey<'_>,
    seeds: &[SocketAddr],
    tests_links: bool,
    style: Style,
    page: Option<History>,
) -> Result<Picture, String> {
    let mut picture = confirmed(&mut survey);
    let links = if tests_links {
        Some(test_links(&mut survey, seeds, &mut picture)?)
    } else {
        None
    };
    match style.form {
        Form::Text => ui::print(text::render(&survey, &picture, links.as_ref(), style.all)),
        Form::Json => output::show_json(&json::render(&survey, &picture, links.as_ref()))?,
    }
    if let Some(mut page) = page {
        page.add(&survey, &picture, &[]);
        page.write(&survey, &picture)?;
    }
    Ok(picture)
}

/// Returns the picture with those findings that a second scan of their members shows, too.
fn confirmed(survey: &mut Survey<'_>) -> Picture {
    let first = Picture::new(survey);
    if first.findings.is_empty() {
        return first;
    }
    let mut involved = BTreeSet::new();
    for finding in &first.findings {
        involved.extend(&finding.involved);
    }
    if !involved.is_empty() {
        wait(CONFIRM_AFTER, || false);
        survey.scan_again(involved);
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
        _ = survey.scan(seeds);
        let mut before = std::mem::replace(picture, confirmed(survey));
        before.findings.retain(|it| it.kind == Kind::Link);
        picture.findings.extend(before.findings);
        picture.stopped = before.stopped;
    }
    Ok(links)
}

/// Waits for `time`, or until `is_over`.
#[expect(clippy::disallowed_methods, reason = "scans repeat at intervals")]
fn wait(time: Duration, is_over: impl Fn() -> bool) {
    const STEP: Duration = Duration::from_millis(50);
    let began = stopwatch();
    while let Some(left) = time.checked_sub(began.elapsed())
        && !is_over()
    {
        std::thread::sleep(left.min(STEP));
    }
}

/// Returns all addresses of the operands, each once. An unknown host is only a warning if there are others.
fn resolve(operands: &[OsString], port: u16) -> Result<Vec<SocketAddr>, String> {
    let mut seeds = Vec::new();
    let mut unknown = Vec::new();
    for operand in operands {
        let target = JoinTarget::new(operand.as_encoded_bytes());
        let wrong = |problem| {
            format!(
                "invalid address '{}': {problem}",
                shown(target.to_string().as_bytes())
            )
        };
        if operand.to_string_lossy().contains('/') {
            return Err(wrong(
                "expected HOST or HOST:PORT, not a URL or a range".to_owned(),
            ));
        }
        let query = Query::of(&target, port).map_err(wrong)?;
        let found = match query.resolve_fully() {
            Ok(found) => found,
            Err(error) => {
                unknown.push(wrong(error));
                continue;
            }
        };
        for addr in found {
            if !seeds.contains(&addr) {
                seeds.push(addr);
            }
        }
    }
    if seeds.is_empty() {
        return Err(unknown.join("\n"));
    }
    for problem in unknown {
        ui::complain(ui::masked(&problem));
    }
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

/// Parses a size such as `64MB`. It must be positive.
fn parse_size(text: &str) -> Option<usize> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let unit: usize = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        _ => return None,
    };
    let bytes = unit.checked_mul(number.parse().ok()?)?;
    if bytes == 0 { None } else { Some(bytes) }
}

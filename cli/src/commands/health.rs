//! The `serf health` command, a check for monitoring systems.
//!
//! It asks the local agent for its statistics and its failed members, and sends nothing to the
//! cluster. [`judge`] turns the answer into a [`State`] and one line: the first critical condition,
//! or else all warnings. HashiCorp's agents lack most statistics, and their checks are skipped.
//!
//! An agent without live peers is critical unless the last of them has left. The order is the one in
//! which the agent learns of it: a member that crashes just before the others leave is declared failed
//! after them, so it counts as the last one.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use clap::{CommandFactory, Parser};
use serde_json::{Value, json};
use villein::internal::os::console::escape_line;
use villein_core::config::SwimConfig;
use villein_core::diagnosis::Cause;
use villein_core::internal::{faults, go};
use villein_core::{Contact, Profile};
use villein_daemon::EVENTS_WAITING_MAX;
use villein_daemon::rpc_protocol::{Member, Request, Stats};

use crate::client::countdown::Countdown;
use crate::client::explain::contact;
use crate::error::ErrorMessage;
use crate::output::{self, Form, OutputArgs, lossy};
use crate::rpc::{Client, RpcArgs, statistic};
use crate::{args, help, ui};

/// Checks the agent and its cluster, for monitoring systems. Prints one line. The exit code is 0 if
/// all is well, 1 for a warning, 2 if the agent does not work, and 3 if the check itself failed.
#[derive(Debug, Parser)]
#[command(
    about = "Checks the agent and its cluster, for monitoring systems",
    long_about
)]
#[command(override_usage = "serf health [options]")]
#[command(
    after_help = "serf health\nserf health -min-alive=3 -max-failed=2\nserf health -format=json"
)]
pub(crate) struct Health {
    #[command(flatten)]
    output: OutputArgs,
    /// Time for the agent to answer
    #[arg(long, value_name = "DURATION", default_value = "2s")]
    timeout: String,
    /// Report a critical state if fewer than N members are alive, including this one
    #[arg(long, value_name = "N", default_value_t = 1)]
    min_alive: u64,
    /// Warn if more than N members have failed
    #[arg(long, value_name = "N", default_value_t = 0)]
    max_failed: u64,
    /// Warn if the health score is above N; 0 is healthy
    #[arg(long, value_name = "N", default_value_t = 2)]
    max_score: u64,
    /// Warn if more than N messages are queued
    #[arg(long, value_name = "N", default_value_t = faults::QUEUED_MAX as u64)]
    max_queue: u64,
    /// Warn if more than N live members miss direct pings
    #[arg(long, value_name = "N", default_value_t = 0)]
    max_silent: u64,
    /// Warn if an event handler blocks others for more than N seconds
    #[arg(long, value_name = "N", default_value_t = faults::BLOCKED_MAX.as_secs())]
    max_blocked: u64,
    /// Has no effect, because handlers are always checked
    #[arg(long = "check-handlers", hide = true)]
    _check_handlers: bool,
    /// Do not warn of user events that the agent has missed in the last 10 minutes
    #[arg(long)]
    ignore_missed: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// Result of the check. Its number is the exit code, as for plugins of Nagios.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

impl State {
    const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Unknown => "unknown",
        }
    }
}

/// Maximum number of failed members that are listed by name.
const NAMES_SHOWN: usize = 3;

/// Runs the command.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    // Monitoring systems read the state from the exit code.
    ui::tolerate_lost_output();
    let mut form = Form::Text;
    let checked = parse(words).and_then(|health| {
        form = health.output.form()?;
        health.check()
    });
    let report =
        checked.unwrap_or_else(|problem| HealthReport::unanswered(State::Unknown, problem));
    let Assessment { state, line } = &report.verdict;
    let name = state.name().to_uppercase();
    if form == Form::Text {
        ui::print(escape_line(format!("{name}: {line}").as_bytes()));
    } else if let Err(error) = output::show_json(&report.json()) {
        ui::complain(error);
    }
    ExitCode::from(*state as u8)
}

fn parse(words: &[OsString]) -> Result<Health, String> {
    match args::parse::<Health>(words) {
        Ok((health, _)) => Ok(health),
        Err(error) => {
            if let Some(line) = error.line() {
                ui::complain(line);
            }
            ui::complain(help::command(&Health::command()));
            if let Some(line) = error.line() {
                ui::complain(format!("Error: {line}"));
            }
            Err("invalid flags".to_owned())
        }
    }
}

/// A state with its reason.
struct Assessment {
    state: State,
    line: String,
}

/// The result of the check, and the answer that it is based on.
struct HealthReport {
    verdict: Assessment,
    /// `None` if the agent has not answered.
    answer: Option<Answer>,
}

impl HealthReport {
    fn unanswered(state: State, line: String) -> Self {
        let line = ui::masked(&line);
        Self {
            verdict: Assessment { state, line },
            answer: None,
        }
    }

    fn json(&self) -> Value {
        let answer = self.answer.as_ref();
        let failed = |it: &Answer| Vec::from_iter(it.failed.iter().map(|it| lossy(&it.name)));
        json!({
            "status": self.verdict.state.name(),
            "exit_code": self.verdict.state as u8,
            "message": self.verdict.line,
            "contact": answer.and_then(|it| contact(&it.stats)).map(Contact::name),
            "members": answer.map(Answer::members),
            "failed": answer.map(failed),
            "health_score": answer.map(|it| it.number("health_score")),
        })
    }
}

/// The limits and the optional checks. The flags of [`Health`] describe them.
#[derive(Clone, Copy)]
struct Checks {
    min_alive: u64,
    max_failed: u64,
    max_score: u64,
    max_queue: u64,
    max_silent: u64,
    max_blocked: u64,
    missed_events: bool,
}

/// The answers of the agent.
struct Answer {
    stats: Stats,
    failed: Vec<Member>,
}

impl Answer {
    /// Returns a number of the section `serf`, or 0 if it is missing.
    fn number(&self, name: &str) -> u64 {
        number(&self.stats, "serf", name).unwrap_or(0)
    }

    /// Returns the number of members that have not left.
    fn members(&self) -> u64 {
        self.number("members").saturating_sub(self.number("left"))
    }

    fn failed_count(&self) -> u64 {
        self.failed.len() as u64
    }

    fn alive(&self) -> u64 {
        self.members().saturating_sub(self.failed_count())
    }
}

impl Health {
    /// Asks the agent and judges its answer. Returns an error if the check itself fails.
    fn check(self) -> Result<HealthReport, String> {
        let text = self.timeout;
        let timeout = match go::duration::parse(&text).map(u64::try_from) {
            Ok(Ok(nanos)) if nanos > 0 => Duration::from_nanos(nanos),
            Ok(_) => return Err(format!("invalid -timeout '{text}': must be positive")),
            Err(error) => return Err(format!("invalid -timeout: {error}")),
        };
        let checks = Checks {
            min_alive: self.min_alive,
            max_failed: self.max_failed,
            max_score: self.max_score,
            max_queue: self.max_queue,
            max_silent: self.max_silent,
            max_blocked: self.max_blocked,
            missed_events: !self.ignore_missed,
        };
        let rpc = self.rpc;
        // A thread, because connecting and reading can each take longer than the whole check may.
        let (sender, answer) = sync_channel(1);
        let asked = thread::Builder::new().spawn(move || sender.send(ask(&rpc)));
        asked.map_err(|error| error.to_string())?;
        let mut countdown = Countdown(timeout);
        let received = loop {
            match countdown.spend(|slice| answer.recv_timeout(slice)) {
                Err(RecvTimeoutError::Timeout) if !countdown.is_over() => {}
                received => break received,
            }
        };
        let problem = match received {
            Ok(Ok(answer)) => {
                let verdict = judge(&answer, checks);
                return Ok(HealthReport {
                    verdict,
                    answer: Some(answer),
                });
            }
            Ok(Err(error)) => error.text,
            Err(RecvTimeoutError::Timeout) => format!("no answer from the agent in {timeout:?}"),
            Err(RecvTimeoutError::Disconnected) => return Err("the check has failed".to_owned()),
        };
        Ok(HealthReport::unanswered(State::Critical, problem))
    }
}

fn ask(rpc: &RpcArgs) -> Result<Answer, ErrorMessage> {
    let mut client = Client::connect(rpc)?;
    let stats = client.stats()?;
    let failed = client.members_filtered(&Request::MembersFiltered {
        tags: Vec::new(),
        status: villein_core::Status::Failed.to_string().into_bytes(),
        name: Vec::new(),
        encodings: false,
        details: None,
    })?;
    Ok(Answer { stats, failed })
}

/// Describes why the agent and live members do not reach each other. `None` if they do, as far as
/// the agent can see.
fn unreached(stats: &Stats, max_silent: u64) -> Option<String> {
    let sign = |key| statistic(stats, "reachability", key).map(lossy);
    let address = sign("address")?;
    if let Some(missed) = sign("missed") {
        return Some(format!(
            "this agent is alone, and could not join {missed}: run 'serf why' here for the cause"
        ));
    }
    if let Some(other) = sign("same_address") {
        return Some(format!(
            "this agent announces {address}, and so does {other}: correct advertise or interface on one of them"
        ));
    }
    let late = late_acks(stats);
    if sign("no_answers").is_some() {
        if late.is_some() {
            return late;
        }
        return Some(format!(
            "no member answers this agent's pings: a firewall may block UDP, or its advertised address {address} may be wrong. Run 'serf why'"
        ));
    }
    if sign("no_pings").is_some() {
        return Some(format!(
            "no member pings this agent: a firewall may block UDP, or its advertised address {address} may be wrong. Run 'serf why'"
        ));
    }
    let silent: u64 = sign("silent")?.parse().ok()?;
    if silent <= max_silent {
        return None;
    }
    if number(stats, "late_acks", "silent") == Some(silent) {
        return late;
    }
    let names = sign("silent_members").unwrap_or_default();
    Some(format!(
        "this agent's UDP pings to {names} get no direct answer: a firewall may block them, or an advertised address may be wrong. Run 'serf why'"
    ))
}

/// Describes the members whose acks arrive, but too late for a probe.
fn late_acks(stats: &Stats) -> Option<String> {
    let names = lossy(statistic(stats, "late_acks", "members")?);
    let round_trip = number(stats, "late_acks", "round_trip_ms")?;
    let timeout = number(stats, "late_acks", "probe_timeout_ms")?;
    let wan_timeout = SwimConfig::new(Profile::Wan).probe_timeout;
    let advice = if Duration::from_millis(timeout) < wan_timeout {
        "if the link is that slow, use the wan profile on all members"
    } else {
        "the link may be congested. Run 'serf why'"
    };
    Some(format!(
        "acks from {names} take up to {round_trip} ms, but the probe timeout is {timeout} ms: {advice}. \
         If a host's events fill its uplink, set disable_direct_send there"
    ))
}

fn number(stats: &Stats, section: &str, key: &str) -> Option<u64> {
    lossy(statistic(stats, section, key)?).parse().ok()
}

/// Describes why events wait too long for their handlers, or are dropped.
fn congestion(stats: &Stats, max_blocked: u64) -> Option<String> {
    let value = |key| statistic(stats, "running_handlers", key).map(lossy);
    let running = value("running")?;
    let waiting = value("events_waiting")?;
    if value("queue_full").is_some() {
        return Some(format!(
            "the queue of event handlers is full and drops events: {waiting} wait behind '{running}'"
        ));
    }
    if waiting
        .parse::<usize>()
        .is_ok_and(|count| count > EVENTS_WAITING_MAX)
    {
        return Some(format!(
            "the queue of event handlers is long: {waiting} events wait behind '{running}'"
        ));
    }
    let seconds = value("blocked_seconds")?.parse::<u64>().ok()?;
    if seconds <= max_blocked {
        return None;
    }
    Some(format!(
        "the event handler '{running}' has blocked others for {seconds} s ({waiting} waiting): raise \
             event_handler_concurrency if it is slow, or set event_handler_timeout if it hangs"
    ))
}

/// Describes the handlers whose last run for a member event has failed.
fn failed_handlers(stats: &Stats) -> impl Iterator<Item = String> {
    let section = stats.iter().filter(|(name, _)| name == b"failed_handlers");
    section.flat_map(|(_, entries)| entries).map(|(line, why)| {
        let line = lossy(line);
        let why = lossy(why);
        format!("the last run of the event handler '{line:.80}' failed ({why})")
    })
}

/// Describes the faults that the agent has noticed about itself, in its own sentences.
fn troubles(stats: &Stats, checks: Checks) -> Vec<String> {
    let mut sentences = Vec::new();
    for &cause in Cause::ALL {
        let has_own_limit = matches!(cause, Cause::HandlerStuck | Cause::EventFlood);
        let is_ignored = cause == Cause::EventsMissed && !checks.missed_events;
        if !cause.is_fault() || has_own_limit || is_ignored {
            continue;
        }
        if let Some(text) = statistic(stats, "troubles", cause.name()) {
            sentences.push(lossy(text).trim_end_matches('.').to_owned());
        }
    }
    sentences
}

fn judge(answer: &Answer, checks: Checks) -> Assessment {
    if let Some(line) = critical_problem(answer, checks.min_alive) {
        return Assessment {
            state: State::Critical,
            line,
        };
    }
    let problems = warnings(answer, checks);
    // Late acks alone are no warning, because the cluster works.
    let hint = late_acks(&answer.stats).filter(|hint| !problems.contains(hint));
    let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
    if !problems.is_empty() {
        return Assessment {
            state: State::Warning,
            line: problems.join("; ") + &hint,
        };
    }
    let members = answer.members();
    let failed = answer.failed_count();
    let score = answer.number("health_score");
    Assessment {
        state: State::Ok,
        line: format!("{members} members, {failed} failed, health score {score}{hint}"),
    }
}

/// Describes why the agent has no cluster, or too small a one.
fn critical_problem(answer: &Answer, min_alive: u64) -> Option<String> {
    let members = answer.members();
    let failed = answer.failed_count();
    // After the last live peer's leave, nobody answers because the group was scaled down.
    let expects_peers = statistic(&answer.stats, "gossip", "last_peer") != Some(b"left");
    if expects_peers && failed > 0 && failed + 1 >= members {
        return Some(format!(
            "no other member is alive ({failed} failed): this host may be cut off"
        ));
    }
    if expects_peers && contact(&answer.stats) == Some(Contact::CutOff) {
        let line = if members > 1 {
            "no other member answers: this host may be cut off"
        } else {
            "the other members failed, and have been forgotten: this host may be cut off. If they are gone for good, run 'serf force-leave -prune' for those that its log tries to reconnect to"
        };
        return Some(line.to_owned());
    }
    let alive = answer.alive();
    if alive < min_alive {
        return Some(format!(
            "{alive} members are alive, at least {min_alive} are expected"
        ));
    }
    None
}

/// Describes all problems of an agent that still works.
fn warnings(answer: &Answer, checks: Checks) -> Vec<String> {
    let stats = &answer.stats;
    let mut problems = Vec::new();
    if answer.failed_count() > checks.max_failed {
        problems.push(failed_members(answer));
    }
    if let Some(problem) = unreached(stats, checks.max_silent) {
        problems.push(problem);
    } else if contact(stats) == Some(Contact::Joining) {
        let joining = "this agent is still joining, and no join target or member of its snapshot has answered";
        problems.push(joining.to_owned());
    }
    problems.extend(congestion(stats, checks.max_blocked));
    problems.extend(failed_handlers(stats));
    if statistic(stats, "reload", "failed").is_some() {
        problems.push("the last reload failed: see the agent's log".to_owned());
    }
    problems.extend(troubles(stats, checks));
    if let Some(pause) = statistic(stats, "pauses", "longest_in_last_minute").map(lossy) {
        problems.push(format!(
            "this agent's process was paused for {pause} in the last minute: look for CPU limits or swapping"
        ));
    }
    // HashiCorp's agents keep the last score when no other member is left to probe.
    let has_others = answer.alive() > 1;
    let score = answer.number("health_score");
    if score > checks.max_score && has_others {
        problems.push(format!(
            "health score {score}: this agent is slow, or its network is down or loses packets"
        ));
    }
    let queues = ["intent_queue", "event_queue", "query_queue"].map(|name| answer.number(name));
    let longest = queues.into_iter().max().unwrap_or_default();
    if longest > checks.max_queue && has_others {
        problems.push(format!("{longest} messages are queued"));
    }
    problems
}

fn failed_members(answer: &Answer) -> String {
    let shown = answer.failed.iter().take(NAMES_SHOWN);
    let mut names = Vec::from_iter(shown.map(|member| lossy(&member.name)));
    if answer.failed.len() > NAMES_SHOWN {
        names.push("...".to_owned());
    }
    format!(
        "{} of {} members failed ({})",
        answer.failed_count(),
        answer.members(),
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_CHECKS: Checks = Checks {
        min_alive: 1,
        max_failed: 0,
        max_score: 2,
        max_queue: 1024,
        max_silent: 0,
        max_blocked: 30,
        missed_events: true,
    };

    /// Returns the result for a cluster in which the members `failed` have failed.
    fn judged(members: u64, failed: &[&str], score: u64, queue: u64) -> (State, String) {
        let pair =
            |(key, value): (&str, u64)| (key.as_bytes().to_vec(), value.to_string().into_bytes());
        let numbers = [
            ("members", members),
            ("left", 1),
            ("health_score", score),
            ("event_queue", queue),
        ];
        let member = |name: &&str| Member {
            name: name.as_bytes().to_vec(),
            addr: vec![127, 0, 0, 1],
            port: 7946,
            tags: Vec::new(),
            status: b"failed".to_vec(),
            protocol: [2, 5, 5],
            delegate: [2, 5, 5],
            encoding: None,
            failure: None,
            details: None,
        };
        let stats = vec![(b"serf".to_vec(), numbers.map(pair).into())];
        let Assessment { state, line } = judge(
            &Answer {
                stats,
                failed: failed.iter().map(member).collect(),
            },
            Checks {
                min_alive: 2,
                ..DEFAULT_CHECKS
            },
        );
        (state, line)
    }

    /// Returns the result for a cluster of `members` whose agent shows these signs of a bad
    /// network.
    fn unreached_with(members: &str, signs: &[(&str, &str)]) -> (State, String) {
        unreached_and_late(members, signs, &[])
    }

    fn unreached_and_late(
        members: &str,
        signs: &[(&str, &str)],
        late: &[(&str, &str)],
    ) -> (State, String) {
        let pair =
            |&(key, value): &(&str, &str)| (key.as_bytes().to_vec(), value.as_bytes().to_vec());
        let signs = [&[("address", "10.0.0.6:7946")][..], signs].concat();
        let sections = [
            ("serf", vec![("members", members)]),
            ("reachability", signs),
            ("late_acks", late.to_vec()),
        ];
        let stats = sections
            .map(|(name, entries)| (name.as_bytes().to_vec(), entries.iter().map(pair).collect()));
        let Assessment { state, line } = judge(
            &Answer {
                stats: stats.into(),
                failed: Vec::new(),
            },
            Checks {
                max_silent: 1,
                ..DEFAULT_CHECKS
            },
        );
        (state, line)
    }

    #[test]
    fn an_agent_that_others_do_not_reach_is_not_ok_and_the_next_step_is_named() {
        let unanswered = [
            ("no_answers", "true"),
            ("silent", "6"),
            ("silent_members", "a, b, c, d, e and 1 more"),
        ];
        let same = [("no_answers", "true"), ("same_address", "c")];
        let cases = [
            ("1", &[("missed", "10.0.0.1:7946")][..], "alone", "serf why"),
            ("7", &unanswered, "no member answers", "10.0.0.6:7946"),
            ("7", &same, "so does c", "correct advertise"),
            (
                "7",
                &[("no_pings", "true")],
                "no member pings this agent",
                "10.0.0.6:7946",
            ),
            (
                "7",
                &[("silent", "2"), ("silent_members", "b, c")],
                "to b, c",
                "advertised address",
            ),
        ];
        for (members, signs, problem, remedy) in cases {
            let (state, line) = unreached_with(members, signs);
            assert_eq!(state, State::Warning, "{line}");
            assert!(line.contains(problem) && line.contains(remedy), "{line}");
        }
        let (state, line) = unreached_with("7", &[("silent", "1"), ("silent_members", "b")]);
        assert_eq!(state, State::Ok, "one is allowed: {line}");
    }

    #[test]
    fn late_acks_name_the_settings_and_keep_the_state() {
        let silent = [("silent", "2"), ("silent_members", "b, c")];
        for (signs, late_and_silent, wanted, blames_firewall) in [
            (&[][..], "0", State::Ok, false),
            (&[("no_answers", "true")], "0", State::Warning, false),
            (&silent, "2", State::Warning, false),
            (&silent, "1", State::Warning, true),
        ] {
            let late = [
                ("members", "b"),
                ("silent", late_and_silent),
                ("round_trip_ms", "1200"),
                ("probe_timeout_ms", "500"),
            ];
            let (state, line) = unreached_and_late("7", signs, &late);
            assert_eq!(state, wanted, "{line}");
            assert_eq!(line.matches("wan profile").count(), 1, "{line}");
            assert_eq!(line.matches("disable_direct_send").count(), 1, "{line}");
            assert_eq!(line.contains("firewall"), blames_firewall, "{line}");
        }
    }

    #[test]
    fn each_limit_has_its_warning() {
        assert_eq!(
            judged(4, &[], 2, 1024),
            (State::Ok, "3 members, 0 failed, health score 2".to_owned())
        );
        let one = "1 of 4 members failed (b)";
        assert_eq!(judged(5, &["b"], 0, 0), (State::Warning, one.to_owned()));
        let all = format!(
            "{one}; health score 3: this agent is slow, or its network is down or loses packets; 1025 messages are queued"
        );
        assert_eq!(judged(5, &["b"], 3, 1025), (State::Warning, all));
        assert_eq!(
            judged(10, &["a", "b", "c", "d"], 0, 0).1,
            "4 of 9 members failed (a, b, c, ...)"
        );
    }

    #[test]
    fn an_agent_that_reaches_nobody_is_critical() {
        let (state, line) = judged(3, &["b"], 0, 0);
        assert_eq!(
            (state, line.as_str()),
            (
                State::Critical,
                "no other member is alive (1 failed): this host may be cut off"
            )
        );
        let lone = "1 members are alive, at least 2 are expected";
        assert_eq!(judged(2, &[], 0, 0), (State::Critical, lone.to_owned()));
    }
}

//! The `serf agent` command. It parses the flags, lets the daemon load and check its configuration,
//! and prints what comes of that.

mod flags;
mod listing;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::process::ExitCode;

use villein::internal::driver::options::Exit;
use villein_core::log::Level;
use villein_daemon::Daemon;
use villein_daemon::config::{
    self, AgentConfig, CommandLine, Origin, Refusal, StartPlan, StateFiles,
};
use villein_daemon::sys::{self, die_of_broken_pipe, first_process, raise_descriptor_limit};

pub(crate) use self::flags::command;
use self::flags::{Arguments, Check};
use crate::args::FlagError;
use crate::mistakes::{Operands, point_out};
use crate::{help, ui};

/// Loads the configuration and runs the agent.
pub(crate) fn run_command(words: &[OsString]) -> ExitCode {
    if let Some(code) = first_process::run_below() {
        return code;
    }
    point_out(command, Operands::Logged, words, load_and_run)
}

fn load_and_run(words: &[OsString]) -> ExitCode {
    let Arguments {
        command_line,
        check,
    } = match flags::parse(words) {
        Ok(arguments) => arguments,
        Err(error) => return refuse_flags(&error),
    };
    let mut config = match AgentConfig::load(&command_line) {
        Ok(config) => config,
        Err(refusal) => return fail(&refusal),
    };
    for warning in &config.warnings {
        ui::print(format!("==> {warning}"));
    }
    if check == Some(Check::Reload) {
        return check_reload(&config);
    }
    let (plan, stored) = match prepare(&mut config) {
        Ok(prepared) => prepared,
        Err(refusal) => {
            show_notes(&config.notes);
            return fail(&refusal.explain(&config.origins));
        }
    };
    if check == Some(Check::Start) {
        check_start(config, &plan, stored)
    } else {
        run(config, plan, stored, command_line)
    }
}

fn refuse_flags(error: &FlagError) -> ExitCode {
    let Some(line) = error.line() else {
        ui::print(format!("==> {}", help::command(&command())));
        return ExitCode::FAILURE;
    };
    // Do not print the usage text, which would bury the error in a service's log.
    let mut hint = match error {
        FlagError::Undefined(flag) => flags::hint(flag),
        FlagError::Invalid(_) | FlagError::Help => String::new(),
    };
    if !hint.is_empty() {
        hint.push(' ');
    }
    ui::complain(format!("{line}\n{hint}'serf agent -help' lists all flags."));
    ExitCode::FAILURE
}

/// Checks the settings and reads the files with tags and keys. The tags become those of `config`.
fn prepare(config: &mut AgentConfig) -> Result<(StartPlan, StateFiles), Refusal> {
    let plan = config::plan(config)?;
    for notice in &plan.notices {
        ui::print(format!("==> {notice}"));
    }
    // HashiCorp's agent finds the remaining errors after it has printed this line. Without an error,
    // the daemon prints it.
    let stored =
        config::check_serf(config).inspect_err(|_| ui::print("==> Starting Serf agent..."))?;
    Ok((plan, stored))
}

/// Runs an agent until it stops.
fn run(
    config: AgentConfig,
    plan: StartPlan,
    mut stored: StateFiles,
    command_line: CommandLine,
) -> ExitCode {
    let (settings, origins) = (&config.settings, config.origins.clone());
    let mut notes = config.notes.clone();
    notes.extend(config::check_state_files(settings));
    // The log appears only after the start-up join, and not at all if that fails.
    if !settings.start_join.is_empty() {
        show_notes(&notes);
    }
    stored
        .lines
        .extend(notes.iter().map(|note| (Level::Warn, note.clone())));
    raise_descriptor_limit();
    let public = config::without_secrets(settings);
    let options = config::start_options(config, plan, stored, command_line);
    let daemon = match Daemon::start(options) {
        Ok(daemon) => daemon,
        Err(error) => {
            show_notes(&notes);
            let code = fail(&Refusal::of_start(&error, &public).explain(&origins));
            if let Some(hint) = config::port_in_use(&error) {
                ui::hint(hint);
            }
            return code;
        }
    };
    let exit = daemon.run();
    if exit == Exit::BrokenPipe {
        die_of_broken_pipe();
    }
    ExitCode::from(exit.code())
}

/// Prints what a running agent would say about the files.
fn check_reload(config: &AgentConfig) -> ExitCode {
    show_notes(&config.notes);
    show_notes(&config::check_warnings(config));
    match config::check_reload(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(refusal) => fail(&refusal.explain(&config.origins)),
    }
}

/// Prints the settings with their origins, what will fail on this host, and what would prevent a
/// start. Fails only for the latter.
fn check_start(config: AgentConfig, plan: &StartPlan, stored: StateFiles) -> ExitCode {
    let node = config::check_node(&config, plan);
    let mut warnings = config::check_warnings(&config);
    if let Ok(chosen) = &node {
        warnings.extend(config::check_reachable(&config, plan, chosen.as_ref()));
    }
    let AgentConfig {
        mut settings,
        checked,
        mut notes,
        mut origins,
        ..
    } = config;
    for (level, line) in stored.lines {
        if level == Level::Warn {
            notes.push(line);
        }
    }
    show_notes(&notes);
    if stored.tags.is_some() {
        let source = settings.tags_file.to_string_lossy().into_owned();
        origins.insert("tags", Origin { source, line: None });
    }
    match node {
        Ok(Some(chosen)) => {
            settings.advertise = chosen.ip.to_string();
            let source = chosen.reason;
            origins.insert("advertise", Origin { source, line: None });
        }
        Ok(None) => {}
        Err(error) => return fail(&Refusal::of_start(&error, &settings).explain(&origins)),
    }
    ui::print(listing::listing(&settings, &origins, checked.profile));
    show_notes(&warnings);
    let problems = config::check_host(&settings, &checked.start_join, plan);
    for problem in &problems {
        ui::print(format!("==> {problem}"));
    }
    if !problems.is_empty() {
        return ExitCode::FAILURE;
    }
    // This goes to stderr, because scripts read the settings from stdout.
    ui::complain("OK: the configuration is valid");
    ExitCode::SUCCESS
}

/// Prints the warnings that an agent writes to its log.
fn show_notes(notes: &[String]) {
    for note in notes {
        ui::print(format!("==> Warning: {note}"));
    }
}

/// Prints why the agent does not start, with advice if the system has denied it a file.
fn fail(refusal: &Refusal) -> ExitCode {
    ui::print(format!("==> {refusal}"));
    if refusal.is_access_denied()
        && let Some(user) = sys::unprivileged_user()
    {
        let unit = if sys::HAS_SYSTEMD {
            ", or set User= in the unit of systemd"
        } else {
            ""
        };
        ui::print(format!(
            "    The agent runs as the user {user}. Use 'chown {user}' for the file{unit}"
        ));
    }
    if let Some(hint) = refusal.hint {
        ui::hint(hint);
    }
    ExitCode::FAILURE
}

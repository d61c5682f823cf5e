//! The `serf agent` command. It parses the flags, lets the daemon load and check its configuration,
//! and prints what comes of that.

mod flags;
mod ignored;
mod listing;
mod messages;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use villein::internal::driver::options::Exit;
use villein_core::Level;
use villein_daemon::Daemon;
use villein_daemon::config::{
    self, AgentConfig, CommandLine, KeyMask, Origin, Refusal, StartLog, StartPlan, StateFiles,
};
use villein_daemon::sys::{self, die_of_broken_pipe, first_process, raise_descriptor_limit};

pub(crate) use self::flags::command;
use self::flags::{Arguments, Check};
use self::messages::Messages;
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
    // An agent can run without its log, and `-check-reload` must not keep it from a reload.
    if check != Some(Check::Start) {
        ui::tolerate_lost_output();
    }
    // SIGHUP ends a check like any other command, and a check prints plain text.
    let is_check = check.is_some();
    let early_hangup = if is_check {
        Arc::default()
    } else {
        sys::catch_hangup()
    };
    let messages_to = |log, mask| Messages {
        log: if is_check { StartLog::default() } else { log },
        mask,
    };
    let mut config = match AgentConfig::load(&command_line) {
        Ok(config) => config,
        Err(refusal) => {
            let flags = &command_line.flags;
            return messages_to(StartLog::of_invalid(flags), KeyMask::of_invalid(flags))
                .fail(&refusal);
        }
    };
    let messages = &messages_to(
        StartLog::new(&config.checked),
        KeyMask::of(&config.settings),
    );
    for warning in &config.warnings {
        messages.show(Level::Warn, warning);
    }
    if check == Some(Check::Reload) {
        return check_reload(&config, messages);
    }
    let (plan, stored) = match prepare(&mut config, messages) {
        Ok(prepared) => prepared,
        Err(refusal) => {
            messages.show_notes(&config.notes);
            return messages.fail(&refusal.explain(&config.origins));
        }
    };
    if check == Some(Check::Start) {
        check_start(config, &plan, stored, messages)
    } else {
        run(config, plan, stored, command_line, early_hangup, messages)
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
fn prepare(
    config: &mut AgentConfig,
    messages: &Messages,
) -> Result<(StartPlan, StateFiles), Refusal> {
    let plan = config::plan(config)?;
    for notice in &plan.notices {
        messages.show(Level::Info, notice);
    }
    // HashiCorp's agent finds the remaining errors after it has printed this line. Without an error,
    // the daemon prints it.
    let stored = config::check_serf(config)
        .inspect_err(|_| messages.show(Level::Info, "Starting Serf agent..."))?;
    Ok((plan, stored))
}

/// Runs an agent until it stops.
fn run(
    config: AgentConfig,
    plan: StartPlan,
    mut stored: StateFiles,
    command_line: CommandLine,
    early_hangup: Arc<AtomicBool>,
    messages: &Messages,
) -> ExitCode {
    let (settings, origins) = (&config.settings, config.origins.clone());
    let mut notes = config.notes.clone();
    notes.extend(config::check_state_files(settings));
    messages.mask.apply_to_all(&mut notes);
    // The log appears only after the start-up join, and not at all if that fails.
    if !settings.start_join.is_empty() {
        messages.show_notes(&notes);
    }
    stored
        .lines
        .extend(notes.iter().map(|note| (Level::Warn, note.clone())));
    raise_descriptor_limit();
    let public = config::without_secrets(settings);
    let mut options = config::start_options(config, plan, stored, command_line);
    options.daemon.early_hangup = early_hangup;
    let daemon = match Daemon::start(options) {
        Ok(daemon) => daemon,
        Err(error) => {
            messages.show_notes(&notes);
            let code = messages.fail(&Refusal::of_start(&error, &public).explain(&origins));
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
fn check_reload(config: &AgentConfig, messages: &Messages) -> ExitCode {
    messages.show_notes(&config.notes);
    messages.show_notes(&config::check_handlers(config));
    messages.show_notes(&config::check_warnings(config));
    match config::check_reload(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(refusal) => messages.fail(&refusal.explain(&config.origins)),
    }
}

/// Prints the settings with their origins, what will fail on this host, and what would prevent a
/// start. Fails for the latter, and for an event handler that cannot run.
fn check_start(
    config: AgentConfig,
    plan: &StartPlan,
    stored: StateFiles,
    messages: &Messages,
) -> ExitCode {
    let node = config::check_node(&config, plan);
    let mut problems = config::check_handlers(&config);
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
    messages.show_notes(&notes);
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
        Err(error) => {
            return messages.fail(&Refusal::of_start(&error, &settings).explain(&origins));
        }
    }
    ui::print(listing::listing(&settings, &origins, checked.profile));
    messages.show_notes(&warnings);
    problems.extend(config::check_host(&settings, &checked.start_join, plan));
    for problem in &problems {
        messages.show(Level::Err, problem);
    }
    if !problems.is_empty() {
        return ExitCode::FAILURE;
    }
    // This goes to stderr, because scripts read the settings from stdout.
    ui::complain("OK: the configuration is valid");
    ExitCode::SUCCESS
}

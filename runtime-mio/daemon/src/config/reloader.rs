//! Loads the configuration again, and finds what has changed.

use std::ffi::OsString;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::mpsc;
use std::thread;

use villein::internal::driver::options::StartError as DriverError;
use villein_core::internal::keyring;

use super::command_line::CommandLine;
use super::fingerprints::Fingerprints;
use super::host::{check_host, check_node};
use super::load::AgentConfig;
use super::plan::{check_serf, check_tags, plan};
use super::refusal::Refusal;
use super::state_files::{StateFiles, TAGS_TWICE};
use super::{KeyMask, Mark, Setting, Settings, Slot};
use crate::config::options::{Reload, Reloader};
use crate::error::StartError;
use crate::limits::START_CHECK_MAX;

const NEXT_START_FAILS: &str = "The next start would fail: ";

/// Returns a copy of the settings that may stay in memory, because it has no keys and tokens.
pub fn without_secrets(settings: &Settings) -> Settings {
    hide_secrets(settings, &RandomState::new())
}

/// Returns the settings with a hash in place of each secret, to notice a change without keeping it.
fn hide_secrets(settings: &Settings, hasher: &RandomState) -> Settings {
    let mut hidden = settings.clone();
    for setting in Setting::all().filter(|setting| setting.is(Mark::Secret)) {
        if let Slot::Text(secret) = hidden.slot(&setting)
            && !secret.is_empty()
        {
            *secret = hasher.hash_one(&*secret).to_string();
        }
    }
    hidden
}

impl AgentConfig {
    /// Returns the settings for a comparison. A command's label or a shortened target would hide a change.
    pub(super) fn with_commands(&self) -> Settings {
        let (mut settings, lines) = (self.settings.clone(), self.commands.iter());
        let whole =
            |targets: &[_]| Vec::from_iter(targets.iter().map(|target| format!("{target:?}")));
        settings.start_join = whole(&self.checked.start_join);
        settings.retry_join = whole(&self.checked.retry_join);
        settings.retry_join.extend(lines.map(|it| it.1.clone()));
        settings
    }
}

/// Returns a function that loads the configuration again.
///
/// With a tags file, a reload keeps the current tags. Upstream replaces them by the configured
/// tags, of which there are none, and so empties the file.
///
/// Settings that have changed since the start but need a restart are named in the warnings.
pub(super) fn reloader(
    command_line: CommandLine,
    started: &Settings,
    has_tags_file: bool,
) -> Reloader {
    let hasher = RandomState::new();
    // The agent must not hold keys and tokens that it no longer uses.
    let started = hide_secrets(started, &hasher);
    // The values that are in effect, to tell what a reload has changed.
    let mut applied = started.clone();
    Box::new(move || {
        let config = AgentConfig::reload(&command_line).map_err(|refusal| {
            let mask = KeyMask::of_invalid(&command_line.flags);
            vec![refusal.masked(&mask).to_string()]
        })?;
        let mask = KeyMask::of(&config.settings);
        let (settings, mut warnings) = (&config.settings, config.warnings.clone());
        warnings.extend(config.notes.iter().map(|note| format!("Warning: {note}")));
        let mut accepted = hide_secrets(&config.with_commands(), &hasher);
        let waiting = Vec::from_iter(
            accepted
                .changes(&started)
                .filter(|it| !it.is(Mark::Reloaded)),
        );
        for key in waiting.iter().map(Setting::path) {
            warnings.push(format!(
                "'{key}' has changed: restart the agent to apply it"
            ));
        }
        if !waiting.is_empty() {
            warnings.extend(warning_of_next_start(config.clone()));
        }
        let state_files = read_state_files(settings, &started, &mut warnings);
        let mut errors = Vec::new();
        if has_tags_file && !settings.tags.is_empty() {
            errors.push(format!("Failed to update tags: {TAGS_TWICE}"));
        }
        // A value that is refused must not be listed as changed.
        let log_level = match config.invalid.check(&["log_level"]) {
            Ok(()) => Ok(config.checked.log_level),
            Err(refusal) => Err(refusal.masked(&mask).to_string()),
        };
        if log_level.is_err() {
            accepted.log_level.clone_from(&applied.log_level);
        }
        if has_tags_file || check_tags(settings).is_err() {
            accepted.tags.clone_from(&applied.tags);
            accepted.role.clone_from(&applied.role);
        }
        let changed = accepted
            .changes(&applied)
            .filter(|setting| setting.is(Mark::Reloaded))
            .map(|setting| setting.path())
            .collect();
        applied = accepted;
        let tags = if has_tags_file {
            None
        } else {
            Some(settings.tags.clone())
        };
        mask.apply_to_all(&mut warnings);
        Ok(Reload {
            log_level,
            settings: config.checked,
            warnings,
            errors,
            state_files,
            tags,
            changed,
        })
    })
}

/// Reads the keyring file and the tags file that both this start and the next one use. Adds a warning
/// for a file that would make the next start fail.
fn read_state_files(
    settings: &Settings,
    started: &Settings,
    warnings: &mut Vec<String>,
) -> Fingerprints {
    let kept = |path: &OsString, at_start: &OsString| {
        let is_readable_again = path == at_start && !is_stream(path.as_ref());
        if is_readable_again {
            path.clone()
        } else {
            OsString::new()
        }
    };
    // Each is read by itself, so that an error in one does not hide an edit of the other.
    let keyring = Settings {
        keyring_file: kept(&settings.keyring_file, &started.keyring_file),
        ..Settings::default()
    };
    let tags = Settings {
        protocol: settings.protocol,
        tags_file: kept(&settings.tags_file, &started.tags_file),
        ..Settings::default()
    };
    let mut fingerprints = Fingerprints::new();
    for settings in [keyring, tags] {
        match read_as_at_start(settings) {
            Ok(read) => fingerprints.extend(read),
            Err(problem) => {
                let warning = format!("{NEXT_START_FAILS}{problem}");
                // The checks of the next start may have found it already.
                if !warnings.iter().any(|it| it.starts_with(&warning)) {
                    warnings.push(warning);
                }
            }
        }
    }
    fingerprints
}

/// Reads and checks the files that these settings name.
fn read_as_at_start(mut settings: Settings) -> Result<Fingerprints, String> {
    let stored = StateFiles::read(&settings).map_err(|refusal| refusal.to_string())?;
    let fingerprints = stored.fingerprints();
    settings.tags = stored.tags.unwrap_or_default();
    check_tags(&settings)
        .map_err(|problem| format!("{problem} ({})", settings.tags_file.display()))?;
    Ok(fingerprints)
}

/// Returns `true` for a file such as a pipe. Reading it would block, or take its content from the next
/// start.
fn is_stream(path: &Path) -> bool {
    path != "/dev/null"
        && path
            .metadata()
            .is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Returns a warning unless the next start would succeed. The checks look up names, and a name server
/// that is down must not hold up the reload, so they run in a thread that may be abandoned.
fn warning_of_next_start(mut config: AgentConfig) -> Option<String> {
    let (sender, receiver) = mpsc::channel();
    // A failure to start the thread drops the sender.
    _ = thread::Builder::new().spawn(move || {
        let result = check_next_start(&mut config).map_err(|it| it.explain(&config.origins));
        keyring::wipe_stack();
        _ = sender.send(result);
    });
    match receiver.recv_timeout(START_CHECK_MAX) {
        Ok(result) => result
            .err()
            .map(|problem| format!("{NEXT_START_FAILS}{problem}")),
        Err(_) => {
            Some("The next start was not checked in time: run 'serf agent -check' first".into())
        }
    }
}

/// Makes the checks of `serf agent -check`. They do not notice a port that is in use.
fn check_next_start(config: &mut AgentConfig) -> Result<(), Refusal> {
    let settings = &mut config.settings;
    for path in [&mut settings.keyring_file, &mut settings.tags_file] {
        if is_stream(path.as_ref()) {
            path.clear();
        }
    }
    if is_stream(settings.rpc_auth_file.as_ref()) {
        settings.rpc_auth_file.clear();
    }
    let plan = plan(config)?;
    check_serf(config)?;
    check_node(config, &plan).map_err(|error| match error {
        StartError::Driver(DriverError::Config(problem)) => problem.to_string(),
        other => other.to_string(),
    })?;
    let problem = check_host(&config.settings, &config.checked.start_join, &plan)
        .into_iter()
        .next();
    problem.map_or(Ok(()), |problem| Err(problem.into()))
}

#[cfg(test)]
mod tests {
    use villein_core::Tags;

    use super::*;
    use crate::config::tests::command_line;

    #[test]
    fn a_reload_names_every_change_that_needs_a_restart_also_of_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        let words = command_line(&["-config-file", path.to_str().unwrap()]);
        std::fs::write(&path, r#"{"rpc_auth": "one", "bind": "127.0.0.1"}"#).unwrap();
        let started = AgentConfig::load(&words).unwrap().settings;
        let mut reload = reloader(words, &started, false);
        assert_eq!(reload().unwrap().warnings, [""; 0]);
        std::fs::write(
            &path,
            r#"{"rpc_auth": "two", "bind": "127.0.0.1:7", "log_level": "debug"}"#,
        )
        .unwrap();
        let Reload {
            warnings, changed, ..
        } = reload().unwrap();
        let wanted = ["bind", "rpc_auth"]
            .map(|key| format!("'{key}' has changed: restart the agent to apply it"));
        assert_eq!(
            (warnings, changed),
            (wanted.into(), vec!["log_level".to_owned()])
        );
    }

    /// Starts with the first file and reloads each of the others. Returns the changed settings and
    /// the warnings and errors of each reload.
    fn reloads(files: &[&str], kept_tags: Option<Tags>) -> Vec<(String, Vec<String>)> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        let words = command_line(&["-bind=127.0.0.1", "-config-file", path.to_str().unwrap()]);
        std::fs::write(&path, files[0]).unwrap();
        let mut started = AgentConfig::load(&words).unwrap().settings;
        let has_tags_file = kept_tags.is_some();
        started.tags = kept_tags.unwrap_or(started.tags);
        let mut reload = reloader(words, &started, has_tags_file);
        let reloaded = files[1..].iter().map(|file| {
            std::fs::write(&path, file).unwrap();
            let reload = reload().unwrap();
            let problems = [reload.warnings, reload.errors].concat();
            (reload.changed.join(" "), problems)
        });
        reloaded.collect()
    }

    #[test]
    fn a_reload_warns_of_a_value_that_prevents_the_next_start() {
        let (_, warnings) = &reloads(&["{}", r#"{"gossip": {"gossip_nodes": 99}}"#], None)[0];
        let wanted = "The next start would fail: gossip_nodes is 99, must be 0 to 64";
        assert_eq!(warnings.last().unwrap(), wanted);
    }

    #[test]
    fn a_reload_applies_a_changed_role() {
        let [(changed, warnings)] =
            &reloads(&[r#"{"role": "web"}"#, r#"{"role": "db"}"#], None)[..]
        else {
            panic!()
        };
        assert_eq!(changed, "tags role");
        assert_eq!(
            *warnings,
            ["Deprecation warning: 'Role' has been replaced with 'Tags'"]
        );
    }

    #[test]
    fn a_reload_does_not_list_values_that_are_refused() {
        let long = format!(
            r#"{{"tags": {{"a": "{}"}}, "leave_on_terminate": true}}"#,
            "x".repeat(600)
        );
        let files = [
            "{}",
            r#"{"log_level": "bogus"}"#,
            "{}",
            &long,
            r#"{"tags": {"a": "1"}}"#,
        ];
        let changed: Vec<String> = reloads(&files, None)
            .into_iter()
            .map(|(changed, _)| changed)
            .collect();
        assert_eq!(
            changed,
            ["", "", "leave_on_terminate", "tags leave_on_terminate"]
        );
    }

    #[test]
    fn a_reload_does_not_change_the_tags_of_a_tags_file() {
        let kept = Tags::from([(b"a".to_vec(), b"1".to_vec())]);
        let reloaded = reloads(&["{}", "{}", r#"{"tags": {"b": "2"}}"#], Some(kept));
        let refusal = format!("Failed to update tags: {TAGS_TWICE}");
        assert_eq!(
            reloaded,
            [(String::new(), vec![]), (String::new(), vec![refusal])]
        );
    }
}

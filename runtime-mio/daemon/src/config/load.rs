//! Loads the configuration of an agent: merges its sources and checks the result.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use super::command_line::CommandLine;
use super::config_file::{self, Sources};
use super::interfaces::interface_exists;
use super::json_file::JsonFile;
use super::merge::{Merged, Origin, Origins};
use super::remedies::{self, Refusal};
use super::{Setting, Settings, hints};
use crate::handlers::event_script::EventScript;
use crate::limits::{HANDLER_CONCURRENCY_MAX, STOP_TIMEOUT};
use crate::options::LiveOptions;

/// The configuration of an agent. Files override the defaults in their order, and flags override
/// files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentConfig {
    /// The values of all settings.
    pub settings: Settings,
    /// The settings that a reload can change.
    pub live: LiveOptions,
    /// Warnings to print before anything else, for example about deprecated settings. Also printed
    /// at each reload.
    pub warnings: Vec<String>,
    /// Warnings for the log: what has no effect in the files and on the command line.
    pub notes: Vec<String>,
    /// The last file or flag that set each setting.
    pub origins: Origins,
}

impl AgentConfig {
    /// Loads the configuration from the command line of `serf agent` and the files that it names.
    ///
    /// # Errors
    /// Returns the complete message about an invalid setting or file.
    pub fn load(command_line: &CommandLine) -> Result<Self, String> {
        Self::of(command_line, Sources::Any)
    }

    /// Loads the configuration again while the agent is running. Files that could block are
    /// refused.
    pub(super) fn reload(command_line: &CommandLine) -> Result<Self, String> {
        Self::of(command_line, Sources::Files)
    }

    fn of(command_line: &CommandLine, sources: Sources) -> Result<Self, String> {
        let flags = &command_line.flags;
        // An invalid flag takes precedence over an invalid file, so the flags are checked first and
        // merged last.
        flags.merge_into(&mut Settings::default())?;
        let mut merged = Merged::new(Settings::defaults()?);
        for path in &flags.config_paths {
            let (files, unread) = config_file::files(path)?;
            merged.notes.extend(unread);
            for file in files {
                merge_file(&mut merged, &file, sources)?;
            }
        }
        let flag = |setting: &Setting, _| {
            let is_given = flags.values.contains_key(setting.key);
            is_given.then(|| Origin {
                source: format!("-{}", setting.flag_name()),
                line: None,
            })
        };
        merged.add(flag, |settings| flags.merge_into(settings))?;
        let Merged {
            mut settings,
            origins,
            handlers,
            mut notes,
            ..
        } = merged.finish();
        let mut event_handlers = Vec::new();
        for (index, handler) in settings.event_handlers.iter().enumerate() {
            let origin = handlers.get(index).and_then(Option::as_ref);
            event_handlers.extend(
                EventScript::parse(handler)
                    .map_err(|error| remedies::of_handler(error, handler, origin))?,
            );
            notes.extend(remedies::without_equals_sign(handler, origin));
        }
        notes.extend(command_line.notes.iter().cloned());
        notes.extend(remedies::join_targets(&settings, &origins));
        let explain = |refusal: Refusal| refusal.explain(&origins);
        check_interfaces(&settings).map_err(explain)?;
        check_stop_timeout(settings.stop_timeout).map_err(explain)?;
        let live = LiveOptions {
            leave_on_terminate: settings.leave_on_terminate,
            skip_leave_on_interrupt: settings.skip_leave_on_interrupt,
            event_handlers,
            handler_limit: Some(duration(settings.event_handler_timeout))
                .filter(|limit| !limit.is_zero()),
            handler_concurrency: concurrency(
                "event_handler_concurrency",
                settings.event_handler_concurrency,
                1,
            )
            .map_err(explain)?
            .unwrap_or(NonZeroUsize::MIN),
            run_concurrency: concurrency("run_concurrency", settings.run_concurrency, 0)
                .map_err(explain)?,
        };
        if settings
            .tags
            .get(&b"role"[..])
            .is_some_and(|tag| !settings.role.is_empty() && *tag != settings.role)
        {
            notes.push(
                "'role' replaces the tag 'role', which has another value: remove one".to_owned(),
            );
        }
        let warnings = correct(&mut settings);
        if let Some(ignored) = &command_line.ignored {
            notes.push(ignored.warning(&settings)?);
        }
        Ok(Self {
            settings,
            live,
            warnings,
            notes,
            origins,
        })
    }
}

/// Merges a configuration file. The error is a complete message.
fn merge_file(merged: &mut Merged, path: &Path, sources: Sources) -> Result<(), String> {
    let text = config_file::read(path, sources)?;
    let shown = path.display().to_string();
    let file = JsonFile::new(&shown, &text);
    let lines = hints::lines(&file);
    let origin = |setting: &Setting, element: Option<usize>| {
        let element = element
            .map(|index| format!("[{index}]"))
            .unwrap_or_default();
        let line = lines.get(&format!("{}{element}", setting.path())).copied();
        line.map(|line| Origin {
            source: shown.clone(),
            line: Some(line),
        })
    };
    merged.add(origin, |settings| {
        config_file::merge(&file, settings)
            .map_err(|error| format!("Error decoding '{shown}': {error}"))
    })?;
    merged.notes.extend(file.losses());
    Ok(())
}

/// Corrects settings that the agent cannot use as they are. Returns warnings.
fn correct(settings: &mut Settings) -> Vec<String> {
    const SECOND: i64 = 1_000_000_000;
    let mut warnings = Vec::new();
    if settings.node_name.is_empty() {
        settings.node_name = gethostname::gethostname().into_encoded_bytes();
    }
    if !settings.role.is_empty() {
        warnings.push("Deprecation warning: 'Role' has been replaced with 'Tags'".into());
        settings
            .tags
            .insert(b"role".to_vec(), settings.role.clone());
    }
    for (name, nanos) in [
        ("RetryInterval", settings.retry_interval),
        ("BroadcastTimeout", settings.broadcast_timeout),
    ] {
        if nanos < SECOND {
            warnings.push(format!("Warning: '{name}' is too low. Setting to 1s"));
        }
    }
    if settings.rejoin_after_leave && settings.snapshot_path.is_empty() {
        warnings.push("Warning: 'RejoinAfterLeave' enabled without snapshot file".into());
    }
    settings.correct_durations();
    warnings
}

/// Go's error message for a missing interface.
const NO_INTERFACE: &str = "route ip+net: no such network interface";

/// Checks the interface and discovery settings, in the original's order.
fn check_interfaces(set: &Settings) -> Result<(), Refusal> {
    let is_missing = |name: &str| !name.is_empty() && !interface_exists(name);
    if is_missing(&set.interface) {
        return Err(Refusal::with_remedy(
            "interface",
            format!("Invalid network interface: {NO_INTERFACE}"),
            remedies::interfaces(&set.interface),
        ));
    }
    if !set.mdns_interface.is_empty() {
        if set.discover.is_empty() {
            return Err(Refusal::with_remedy(
                "mdns_interface",
                "mDNS interface specified without enabling mDNS discovery",
                "set 'discover' too, or remove this setting",
            ));
        }
        if is_missing(&set.mdns_interface) {
            return Err(Refusal::with_remedy(
                "mdns_interface",
                format!("Invalid mDNS network interface: {NO_INTERFACE}"),
                remedies::interfaces(&set.mdns_interface),
            ));
        }
    }
    // The original checks this only if an interface is configured. Otherwise it fails later, when
    // it opens its sockets.
    if !set.discover.is_empty() && set.mdns_disable_ipv4 && set.mdns_disable_ipv6 {
        return Err(
            "Invalid mDNS configuration: both IPv4 and IPv6 are disabled"
                .to_owned()
                .into(),
        );
    }
    Ok(())
}

/// Checks a number of events or runs to handle at the same time.
fn concurrency(key: &'static str, set: i64, least: usize) -> Result<Option<NonZeroUsize>, Refusal> {
    let most = usize::try_from(set).ok();
    let most = most.filter(|most| (least..=HANDLER_CONCURRENCY_MAX).contains(most));
    most.map(NonZeroUsize::new).ok_or_else(|| {
        let range = format!("Must be in range: [{least}, {HANDLER_CONCURRENCY_MAX}]");
        Refusal::of(key, format!("Invalid {key}: {set}. {range}"))
    })
}

/// Refuses a time that has no room for the handlers of this agent's own leave.
fn check_stop_timeout(nanos: i64) -> Result<(), Refusal> {
    if duration(nanos) >= STOP_TIMEOUT {
        return Ok(());
    }
    let least = STOP_TIMEOUT.as_secs();
    let problem = format!("Invalid stop_timeout: must be at least {least}s");
    Err(Refusal::of("stop_timeout", problem))
}

/// Converts nanoseconds to a duration. Negative values become zero.
pub(super) fn duration(nanos: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

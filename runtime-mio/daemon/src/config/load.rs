//! Loads the configuration of an agent: merges its sources and checks the result.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use super::command_line::{CommandLine, Flags};
use super::config_file::{self, Sources};
use super::interfaces::interface_exists;
use super::json_file::JsonFile;
use super::merge::{Merged, Origin, Origins, Source};
use super::refusal::Refusal;
use super::remedies;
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
    /// Fails for an invalid setting or file. The message names its origin.
    pub fn load(command_line: &CommandLine) -> Result<Self, Refusal> {
        Self::of(command_line, Sources::Any)
    }

    /// Loads the configuration again while the agent is running. Files that could block are
    /// refused.
    pub(super) fn reload(command_line: &CommandLine) -> Result<Self, Refusal> {
        Self::of(command_line, Sources::Files)
    }

    fn of(command_line: &CommandLine, sources: Sources) -> Result<Self, Refusal> {
        let Merged {
            mut settings,
            origins,
            handler_origins,
            mut notes,
            ..
        } = merge_sources(&command_line.flags, sources)?;
        let mut event_handlers = Vec::new();
        for (index, handler) in settings.event_handlers.iter().enumerate() {
            let origin = handler_origins.get(index).and_then(Option::as_ref);
            let scripts = EventScript::parse(handler);
            event_handlers
                .extend(scripts.map_err(|error| remedies::of_handler(error, handler, origin))?);
            notes.extend(remedies::without_equals_sign(handler, origin));
        }
        notes.extend(command_line.notes.iter().cloned());
        notes.extend(remedies::join_targets(&settings, &origins));
        let explain = |refusal: Refusal| refusal.explain(&origins);
        check_interfaces(&settings).map_err(explain)?;
        check_stop_timeout(settings.stop_timeout).map_err(explain)?;
        let live = live_options(&settings, event_handlers).map_err(explain)?;
        if let Some(tag) = settings.tags.get(&b"role"[..])
            && !settings.role.is_empty()
            && *tag != settings.role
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

/// Merges the defaults, the files that the flags name, and the flags.
fn merge_sources(flags: &Flags, sources: Sources) -> Result<Merged, Refusal> {
    // An invalid flag takes precedence over an invalid file, so the flags are checked first and
    // merged last.
    flags.merge_into(&mut Settings::default())?;
    let mut merged = Merged::new(Settings::defaults()?);
    for path in &flags.config_paths {
        let found = config_file::find(path)?;
        merged.notes.extend(found.warning);
        for file in found.files {
            merge_file(&mut merged, &file, sources)?;
        }
    }
    merged.add(flags)?;
    Ok(merged.finish())
}

fn merge_file(merged: &mut Merged, path: &Path, sources: Sources) -> Result<(), Refusal> {
    let text = config_file::read(path, sources)?;
    let shown = path.display().to_string();
    let file = JsonFile::new(&shown, &text);
    merged.add(&FileSource {
        path: &shown,
        file: &file,
        lines: hints::lines(&file),
    })?;
    merged.notes.extend(file.losses());
    Ok(())
}

/// A configuration file as a source of settings.
struct FileSource<'a> {
    path: &'a str,
    file: &'a JsonFile<'a>,
    /// The result of [`hints::lines`].
    lines: BTreeMap<String, usize>,
}

impl Source for FileSource<'_> {
    fn merge_into(&self, settings: &mut Settings) -> Result<(), String> {
        config_file::merge(self.file, settings)
            .map_err(|error| format!("Error decoding '{}': {error}", self.path))
    }

    fn origin(&self, setting: &Setting, element: Option<usize>) -> Option<Origin> {
        let key = match element {
            Some(index) => format!("{}[{index}]", setting.path()),
            None => setting.path(),
        };
        Some(Origin {
            source: self.path.to_owned(),
            line: Some(*self.lines.get(&key)?),
        })
    }
}

/// Checks and converts the settings that a reload can change.
fn live_options(
    settings: &Settings,
    event_handlers: Vec<EventScript>,
) -> Result<LiveOptions, Refusal> {
    let handler_limit = duration(settings.event_handler_timeout);
    let handler_concurrency = concurrency(
        "event_handler_concurrency",
        settings.event_handler_concurrency,
        1,
    )?;
    Ok(LiveOptions {
        leave_on_terminate: settings.leave_on_terminate,
        skip_leave_on_interrupt: settings.skip_leave_on_interrupt,
        event_handlers,
        handler_limit: Some(handler_limit).filter(|limit| !limit.is_zero()),
        handler_concurrency: handler_concurrency.unwrap_or(NonZeroUsize::MIN),
        run_concurrency: concurrency("run_concurrency", settings.run_concurrency, 0)?,
    })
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

/// Checks the interface and discovery settings, in upstream's order.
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
    // Upstream checks this only if an interface is configured. Otherwise it fails later, when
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

/// Checks a number of events or runs to handle at the same time. Returns `None` for 0.
fn concurrency(key: &'static str, set: i64, least: usize) -> Result<Option<NonZeroUsize>, Refusal> {
    match usize::try_from(set) {
        Ok(number) if (least..=HANDLER_CONCURRENCY_MAX).contains(&number) => {
            Ok(NonZeroUsize::new(number))
        }
        _ => {
            let range = format!("Must be in range: [{least}, {HANDLER_CONCURRENCY_MAX}]");
            Err(Refusal::of(key, format!("Invalid {key}: {set}. {range}")))
        }
    }
}

/// Refuses a `stop_timeout` that is too short to run the handlers of this agent's own leave.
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

//! Loads the configuration of an agent: merges its sources and checks the result.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::checked::{CheckedSettings, Invalid, is_reloaded};
use super::command_line::{CommandLine, Flags};
use super::config_file::{self, Sources};
use super::elsewhere;
use super::interfaces::interface_exists;
use super::json_file::JsonFile;
use super::merge::{Merged, Origin, Origins, Source};
use super::refusal::Refusal;
use super::{KeyMask, Setting, Settings, hints, remedies};
use crate::seed_command;

/// The configuration of an agent. Files override the defaults in their order, and flags override
/// files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentConfig {
    /// The values of all settings, as they are written.
    pub settings: Settings,
    /// The parsed values. Those in `invalid` have their defaults.
    pub checked: CheckedSettings,
    /// What a start would refuse, although a reload can go on.
    pub(super) invalid: Invalid,
    /// Warnings to print before anything else, for example about deprecated settings. Also printed
    /// at each reload.
    pub warnings: Vec<String>,
    /// Warnings for the log: what has no effect in the files and on the command line.
    pub notes: Vec<String>,
    /// The last file or flag that set each setting.
    pub origins: Origins,
    /// The files that were read.
    pub(super) files: Vec<PathBuf>,
    /// The labels in `retry_join`, each with its command.
    pub(super) commands: Vec<(String, String)>,
}

impl AgentConfig {
    /// Loads the configuration from the command line of `serf agent` and the files that it names.
    ///
    /// # Errors
    /// Fails for what a start and a reload both refuse. The message names its origin.
    pub fn load(command_line: &CommandLine) -> Result<Self, Refusal> {
        Self::of(command_line, Sources::Any)
    }

    /// Loads the configuration again while the agent is running. Files that could block are
    /// refused.
    pub(super) fn reload(command_line: &CommandLine) -> Result<Self, Refusal> {
        Self::of(command_line, Sources::Files)
    }

    /// Reads files that are meant for another host, for the simulator. It checks only the values that
    /// reach the protocol, and opens no file that they name. All warnings are in `notes`, without secrets.
    ///
    /// # Errors
    /// As for [`Self::load`]. Paths without any file are an error too.
    pub fn load_elsewhere(paths: &[PathBuf]) -> Result<Self, Refusal> {
        let flags = Flags {
            config_paths: paths.to_vec(),
            ..Flags::default()
        };
        let Merged {
            mut settings,
            origins,
            files,
            handler_origins,
            mut notes,
            ..
        } = merge_sources(&flags, Sources::Confidential)
            .map_err(|refusal| refusal.masked(&KeyMask::of_invalid(&flags)))?;
        if files.is_empty() && !paths.is_empty() {
            return Err(String::from("it has no file whose name ends in .json").into());
        }
        notes.extend(elsewhere::notes(&settings, &origins, &handler_origins));
        notes.extend(replaced_role(&settings).map(|it| remedies::place(origins.get("role")) + it));
        for (key, warning) in correct(&mut settings) {
            let place = remedies::place(origins.get(key));
            notes.push(place + warning.trim_start_matches("Warning: "));
        }
        let (checked, invalid) = CheckedSettings::parse(&settings);
        let checks = invalid.check(&["profile", "wire", "label", "user_event_size_limit"]);
        let mask = KeyMask::of(&settings);
        checks.map_err(|refusal| refusal.explain(&origins).masked(&mask))?;
        mask.apply_to_all(&mut notes);
        Ok(Self {
            settings,
            checked,
            invalid,
            warnings: Vec::new(),
            notes,
            origins,
            files,
            commands: Vec::new(),
        })
    }

    fn of(command_line: &CommandLine, sources: Sources) -> Result<Self, Refusal> {
        let Merged {
            mut settings,
            origins,
            files,
            handler_origins,
            mut notes,
            ..
        } = merge_sources(&command_line.flags, sources)?;
        let commands = extract_commands(&mut settings).map_err(|it| it.explain(&origins))?;
        for (index, (handler, origin)) in settings
            .event_handlers
            .iter()
            .zip(&handler_origins)
            .enumerate()
        {
            notes.extend(remedies::without_equals_sign(
                handler,
                index,
                origin.as_ref(),
            ));
        }
        for note in &command_line.notes {
            notes.push(note.warning(&settings)?);
        }
        notes.extend(remedies::join_targets(&settings, &origins));
        notes.extend(replaced_role(&settings).map(str::to_owned));
        if settings.node_name.is_empty() {
            settings.node_name = gethostname::gethostname().into_encoded_bytes();
        }
        let corrections = correct(&mut settings).into_iter();
        let warnings = corrections.map(|(_, warning)| warning).collect();
        let (checked, invalid) = CheckedSettings::parse(&settings);
        // From here on these two lists are only shown, and a malformed target may have secrets.
        settings.start_join = checked.start_join.iter().map(ToString::to_string).collect();
        settings.retry_join = checked.retry_join.iter().map(ToString::to_string).collect();
        if let Err(refusal) = invalid.check(&["event_handlers"]) {
            let origin = refusal
                .element
                .and_then(|index| handler_origins.get(index)?.clone());
            return Err(
                refusal.explain(&Origins::from_iter(origin.map(|it| ("event_handlers", it))))
            );
        }
        let explain = |refusal: Refusal| refusal.explain(&origins);
        check_interfaces(&settings, interface_exists).map_err(explain)?;
        // As in upstream, a reload with an invalid level applies the other settings.
        invalid
            .check_all(|key| is_reloaded(key) && key != "log_level")
            .map_err(explain)?;
        if let Some(ignored) = &command_line.ignored {
            notes.push(ignored.part(&settings).warning(&settings)?);
        }
        KeyMask::of(&settings).apply_to_all(&mut notes);
        Ok(Self {
            settings,
            checked,
            invalid,
            warnings,
            notes,
            origins,
            files,
            commands,
        })
    }
}

/// Replaces each command in `retry_join` by a label. Returns the labels with their commands.
pub(super) fn extract_commands(settings: &mut Settings) -> Result<Vec<(String, String)>, Refusal> {
    let commands = seed_command::extract(&mut settings.retry_join);
    if !commands.is_empty() && settings.retry_join.iter().any(|it| it.starts_with('-')) {
        let problem = "'retry_join' has a flag as a target";
        let remedy = "write all of exec=COMMAND in one string";
        return Err(Refusal::with_remedy("retry_join", problem, remedy));
    }
    if !seed_command::extract(&mut settings.start_join).is_empty() {
        let problem = "'start_join' (-join) cannot name a command";
        let remedy = "move exec= to 'retry_join' (-retry-join)";
        return Err(Refusal::with_remedy("start_join", problem, remedy));
    }
    Ok(commands)
}

/// Merges the defaults, the files that the flags name, and the flags.
fn merge_sources(flags: &Flags, sources: Sources) -> Result<Merged, Refusal> {
    // An invalid flag takes precedence over an invalid file, so the flags are checked first and
    // merged last.
    flags.merge_into(&mut Settings::default())?;
    let mut merged = Merged::new(Settings::defaults()?);
    let mut skipped = Vec::new();
    for path in &flags.config_paths {
        let found = config_file::find(path)?;
        skipped.extend(found.skipped_secrets());
        merged.notes.extend(found.warning);
        for file in found.files {
            merge_file(&mut merged, &file, sources)?;
            merged.files.push(file);
        }
    }
    merged.add(flags)?;
    // These get no warning, because the settings may name such a file as the keyring.
    for part in skipped {
        part.warning(&merged.settings)?;
    }
    for part in &merged.ignored {
        merged.notes.push(part.warning(&merged.settings)?);
    }
    Ok(merged.finish())
}

fn merge_file(merged: &mut Merged, path: &Path, sources: Sources) -> Result<(), Refusal> {
    let text = config_file::read(path, sources)?;
    let shown = path.display().to_string();
    let mut file = JsonFile::new(&shown, &text);
    file.is_confidential = sources == Sources::Confidential;
    merged.add(&FileSource {
        path: &shown,
        file: &file,
        lines: hints::lines(&file),
    })?;
    merged.ignored.extend(file.ignored_parts());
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

/// Returns a warning if the deprecated setting `role` overrides a tag.
fn replaced_role(settings: &Settings) -> Option<&'static str> {
    let tag = settings.tags.get(&b"role"[..])?;
    (!settings.role.is_empty() && *tag != settings.role)
        .then_some("'role' replaces the tag 'role', which has another value: remove one")
}

/// Corrects settings that the agent cannot use as they are. Returns warnings, each with its key.
fn correct(settings: &mut Settings) -> Vec<(&'static str, String)> {
    const SECOND: i64 = 1_000_000_000;
    let mut warnings = Vec::new();
    if !settings.role.is_empty() {
        let warning = "Deprecation warning: 'Role' has been replaced with 'Tags'";
        warnings.push(("role", warning.into()));
        settings
            .tags
            .insert(b"role".to_vec(), settings.role.clone());
    }
    for (key, name, nanos) in [
        ("retry_interval", "RetryInterval", settings.retry_interval),
        (
            "broadcast_timeout",
            "BroadcastTimeout",
            settings.broadcast_timeout,
        ),
    ] {
        if nanos < SECOND {
            warnings.push((key, format!("Warning: '{name}' is too low. Setting to 1s")));
        }
    }
    if settings.rejoin_after_leave && settings.snapshot_path.is_empty() {
        let warning = "Warning: 'RejoinAfterLeave' enabled without snapshot file";
        warnings.push(("rejoin_after_leave", warning.into()));
    }
    settings.correct_durations();
    warnings
}

/// Go's error message for a missing interface.
const NO_INTERFACE: &str = "route ip+net: no such network interface";

/// Checks the interface and discovery settings, in upstream's order.
pub(super) fn check_interfaces(set: &Settings, exists: fn(&str) -> bool) -> Result<(), Refusal> {
    let is_missing = |name: &str| !name.is_empty() && !exists(name);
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
    // Upstream checks this only if an interface is configured. Otherwise it starts, and still answers
    // in both versions. Here the flags also stop the answers, so discovery would do nothing (U-159).
    if !set.discover.is_empty() && set.mdns_disable_ipv4 && set.mdns_disable_ipv6 {
        return Err(
            "Invalid mDNS configuration: both IPv4 and IPv6 are disabled"
                .to_owned()
                .into(),
        );
    }
    Ok(())
}

//! Refuses one path for two of the agent's files, because writing one would destroy the other.

use std::path::{Path, PathBuf};

use villein::internal::files::durable::{beside, written_file};

use super::AgentConfig;
use super::refusal::Refusal;
use crate::handlers::exit_codes::exit_codes_path;
use crate::handlers::state_file::state_path;

/// Compares each file that the agent writes with all others. `identify` returns one path for all
/// spellings of a file, or `None` if it can be shared.
pub(super) fn check(
    config: &AgentConfig,
    identify: fn(&Path) -> Option<PathBuf>,
) -> Result<(), Refusal> {
    let settings = &config.settings;
    let socket = settings.rpc_addr.strip_prefix("unix:").unwrap_or_default();
    let config_files = config.files.iter();
    let mut taken: Vec<(String, PathBuf)> = config_files
        .map(|it| ("the configuration", it.as_path()))
        .chain([
            ("'rpc_auth_file'", Path::new(&settings.rpc_auth_file)),
            ("'rpc_addr'", Path::new(socket)),
            ("'record'", Path::new(&settings.record)),
        ])
        .filter_map(|(user, path)| Some((user.to_owned(), identify(path)?)))
        .collect();
    let snapshot = Path::new(&settings.snapshot_path);
    let [handlers, exit_codes] = identify(snapshot)
        .map(|_| [state_path(snapshot), exit_codes_path(snapshot)])
        .unwrap_or_default();
    for (key, path) in [
        ("keyring_file", Path::new(&settings.keyring_file)),
        ("tags_file", Path::new(&settings.tags_file)),
        ("snapshot_path", snapshot),
        ("snapshot_path", &handlers),
        ("snapshot_path", &exit_codes),
    ] {
        let Some(file) = identify(path) else {
            continue;
        };
        let temporary = beside(&file);
        for file in [file, temporary] {
            if let Some((user, _)) = taken.iter().find(|(_, other)| *other == file) {
                let problem = format!(
                    "'{key}' and {user} would both use the file {}",
                    file.display()
                );
                return Err(Refusal::with_remedy(key, problem, "write another path"));
            }
            taken.push((format!("'{key}'"), file));
        }
    }
    Ok(())
}

/// Returns the absolute path without links of a file, which need not exist. Returns `None` for a
/// device such as `/dev/null`, and for a path that is empty or fails anyway.
pub(super) fn real_path(path: &Path) -> Option<PathBuf> {
    if path.exists() && !path.is_file() {
        return None;
    }
    let file = std::path::absolute(written_file(path).ok()?).ok()?;
    Some(file.parent()?.canonicalize().ok()?.join(file.file_name()?))
}

//! The warnings that an agent would print about its files, and those that an edit adds.

use std::path::PathBuf;

use villein_daemon::config::config_file::files_of;

use super::read::load;

/// Returns the warnings about some files and directories. Invalid ones have none, because their scenario
/// reports the error.
pub fn agent_warnings(paths: &[PathBuf]) -> Vec<String> {
    load(paths).map(|it| it.notes).unwrap_or_default()
}

/// Returns the warnings about the `new` files that the `old` ones do not cause.
pub fn added_warnings(old: &[PathBuf], new: &[PathBuf]) -> Vec<String> {
    let mut known = Vec::from_iter(agent_warnings(old).iter().map(|it| gist(it, old)));
    let mut added = agent_warnings(new);
    added.retain(|warning| {
        let gist = gist(warning, new);
        let index = known.iter().position(|it| *it == gist);
        index.map(|index| known.swap_remove(index)).is_none()
    });
    added
}

/// Returns a warning without its paths and numbers, because those of a copy and its lines differ.
fn gist(warning: &str, paths: &[PathBuf]) -> String {
    let files = paths.iter().flat_map(|path| files_of(path));
    let mut gist = warning.to_owned();
    for path in files.chain(paths.iter().cloned()) {
        let path = path.display();
        gist = gist
            .replace(&format!("{path}:"), ":")
            .replace(&format!("'{path}'"), "''");
    }
    gist.replace(|it: char| it.is_ascii_digit(), "")
}

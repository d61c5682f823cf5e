//! The scenario's file, which a text editor or another page may change at any time.
//!
//! A browser's text has only `\n`, so a file's line endings are restored when it is saved, always
//! as UTF-8. It is replaced atomically, and keeps its symbolic links and permissions.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use villein::internal::files::durable::replace_shared;
use villein_sim::scenario::{Scenario, config_paths};

use super::http::{Refusal, Status};
use crate::commands::read_if_present;

pub(super) struct File {
    path: PathBuf,
    /// Keeps one page from reading or replacing what another is writing.
    access: Mutex<()>,
}

impl File {
    /// Fails if the file is unreadable, or could not be created for lack of its directory.
    pub(super) fn open(path: PathBuf) -> Result<Self, String> {
        let access = Mutex::new(());
        let file = Self { path, access };
        file.text().map_err(|refusal| refusal.message)?;
        match file.path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() && !parent.is_dir() => {
                Err(format!("{}: its directory does not exist", file.name()))
            }
            _ => Ok(file),
        }
    }

    pub(super) fn name(&self) -> String {
        self.path.display().to_string()
    }

    /// Returns the text, or `None` if the file is missing.
    pub(super) fn read(&self) -> Result<Option<String>, Refusal> {
        let _access = self.access.lock();
        self.text()
    }

    /// Returns the paths of `agent_config` in the file.
    pub(super) fn config_paths(&self) -> Vec<String> {
        config_paths::list(&self.read().ok().flatten().unwrap_or_default())
    }

    /// Returns the size and time of each file behind these paths.
    pub(super) fn config_versions(&self) -> String {
        let mut versions = Vec::new();
        for path in self.config_paths() {
            let path = self.path.with_file_name(path);
            for file in villein_daemon::config::config_file::files_of(&path) {
                let version = file.metadata().map(|it| (it.len(), it.modified()));
                versions.push((file, version));
            }
        }
        format!("{versions:?}")
    }

    /// Writes the file, unless it has another text than the `known` one. Returns its text afterwards.
    pub(super) fn save(&self, text: &str, known: Option<&str>) -> Result<String, Refusal> {
        let _access = self.access.lock();
        if let Some(other) = self.text()?.filter(|it| Some(it.as_str()) != known) {
            return Ok(other);
        }
        let old = Scenario::read(&self.path).unwrap_or_default();
        let new = text.replace('\n', if old.contains("\r\n") { "\r\n" } else { "\n" });
        replace(&self.path, new.as_bytes()).map_err(|error| {
            let message = format!("{}: cannot be written: {error}", self.name());
            Refusal::new(Status::FileError, message)
        })?;
        Ok(text.to_owned())
    }

    fn text(&self) -> Result<Option<String>, Refusal> {
        let text = read_if_present(&self.path, Scenario::FILE_BYTES_MAX)
            .map_err(|it| Refusal::new(Status::FileError, it))?;
        Ok(text.map(|it| it.replace("\r\n", "\n").replace('\r', "\n")))
    }
}

fn replace(path: &Path, bytes: &[u8]) -> Result<(), String> {
    // A rename would also replace a file that is write-protected.
    match std::fs::File::options().write(true).open(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
        _ => replace_shared(path, bytes),
    }
}

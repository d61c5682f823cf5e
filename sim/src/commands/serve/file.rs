//! The scenario's file, which a text editor or another page may change at any time.
//!
//! A browser's text has only `\n`, so a file's byte-order mark and line endings are restored when it
//! is saved. It is written in place, which keeps its links and permissions and needs no other file.

use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use super::http::{Refusal, Status};
use crate::commands::read_if_present;

const BYTE_ORDER_MARK: &str = "\u{feff}";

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

    /// Writes the file, unless it has another text than the `known` one. Returns its text afterwards.
    pub(super) fn save(&self, text: &str, known: Option<&str>) -> Result<String, Refusal> {
        let _access = self.access.lock();
        if let Some(other) = self.text()?.filter(|it| Some(it.as_str()) != known) {
            return Ok(other);
        }
        let is_new = self.path.symlink_metadata().is_err();
        let old = std::fs::read_to_string(&self.path).unwrap_or_default();
        let mut new = text.replace('\n', if old.contains("\r\n") { "\r\n" } else { "\n" });
        if old.starts_with(BYTE_ORDER_MARK) {
            new.insert_str(0, BYTE_ORDER_MARK);
        }
        overwrite(&self.path, new.as_bytes()).map_err(|error| {
            if is_new {
                let _ = std::fs::remove_file(&self.path);
            }
            let message = format!("{}: cannot be written: {error}", self.name());
            Refusal::new(Status::FileError, message)
        })?;
        Ok(text.to_owned())
    }

    fn text(&self) -> Result<Option<String>, Refusal> {
        let text = read_if_present(&self.path).map_err(|it| Refusal::new(Status::FileError, it))?;
        Ok(text.map(|it| it.replace("\r\n", "\n").replace('\r', "\n")))
    }
}

/// Lets the file grow before its text is replaced, so that a lack of space shows before any is lost.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    let old_length = file.seek(SeekFrom::End(0))?;
    let (start, growth) = bytes
        .split_at_checked(old_length as usize)
        .unwrap_or((bytes, &[]));
    file.write_all(growth)
        .inspect_err(|_| _ = file.set_len(old_length))?;
    file.rewind()?;
    file.write_all(start)?;
    file.set_len(bytes.len() as u64)
}

//! Tells an edit of the keyring file or the tags file from the agent's own writes.
//!
//! A reload applies neither file, so it has to name one that somebody has edited. Comparing the file
//! with the node is not enough: the two also differ while a write is pending, and after one has failed.
//! So [`Edits`] follows the writes, and knows what each file should contain.
//!
//! A file is not judged if a write to it overlaps the read. Either content could have been read, and
//! the write replaces any edit.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use villein_core::{Node, Persist, PersistId};

use crate::config::CheckedSettings;
use crate::config::fingerprints::{Fingerprint, Fingerprints, StateFile};

/// What the agent has written to its keyring file and tags file.
pub(crate) struct Edits {
    /// The content at the start, or after the last successful write.
    saved: Fingerprints,
    pending: BTreeMap<PersistId, (StateFile, Fingerprint)>,
    /// The files with a write that has been pending at any time since the last read began.
    overlapped: BTreeSet<StateFile>,
}

impl Edits {
    pub(crate) const fn new(at_start: Fingerprints) -> Self {
        Self {
            saved: at_start,
            pending: BTreeMap::new(),
            overlapped: BTreeSet::new(),
        }
    }

    pub(crate) fn on_write(&mut self, id: PersistId, record: &Persist) {
        let (file, content) = match record {
            Persist::Keyring(keys) => (StateFile::Keyring, Fingerprint::of_keys(keys.iter())),
            Persist::Tags(tags) => (StateFile::Tags, Fingerprint::of_tags(tags)),
            Persist::Incarnation(_) | Persist::Snapshot { .. } => return,
        };
        self.pending.insert(id, (file, content));
        self.overlapped.insert(file);
    }

    pub(crate) fn on_write_end(&mut self, id: PersistId, has_succeeded: bool) {
        if let Some((file, content)) = self.pending.remove(&id)
            && has_succeeded
        {
            self.saved.insert(file, content);
        }
    }

    pub(crate) fn on_read_start(&mut self) {
        self.overlapped = self.pending.values().map(|&(file, _)| file).collect();
    }

    /// Returns a warning for each of the `read` files that somebody else has changed.
    pub(crate) fn warnings(
        &self,
        read: &Fingerprints,
        node: &Node,
        settings: &CheckedSettings,
    ) -> Vec<String> {
        let in_use = |file| match file {
            StateFile::Keyring => Fingerprint::of_keys(node.keys()),
            StateFile::Tags => Fingerprint::of_tags(&node.tags()),
        };
        read.iter()
            .filter(|&(&file, &content)| self.is_foreign(file, content) && content != in_use(file))
            .map(|(&file, _)| warning(file, settings))
            .collect()
    }

    fn is_foreign(&self, file: StateFile, content: Fingerprint) -> bool {
        !self.overlapped.contains(&file) && self.saved.get(&file) != Some(&content)
    }
}

fn warning(file: StateFile, settings: &CheckedSettings) -> String {
    let (name, path, content) = match file {
        StateFile::Keyring => ("keyring", &settings.keyring_file, "keys"),
        StateFile::Tags => ("tags", &settings.tags_file, "tags"),
    };
    format!(
        "The {name} file {} has been edited: it takes effect at the next start, unless a change of \
         {content} overwrites it first. 'serf {content}' changes the running agent",
        Path::new(path).display()
    )
}

#[cfg(test)]
mod tests {
    use villein_core::Tags;

    use super::*;

    fn tags(role: &str) -> Tags {
        Tags::from([(b"role".to_vec(), role.into())])
    }

    fn started() -> Edits {
        Edits::new([(StateFile::Tags, Fingerprint::of_tags(&tags("start")))].into())
    }

    /// Returns the roles that would count as an edit.
    fn foreign(edits: &Edits) -> Vec<&'static str> {
        let is_foreign =
            |role: &&str| edits.is_foreign(StateFile::Tags, Fingerprint::of_tags(&tags(role)));
        Vec::from_iter(["start", "one", "two"].into_iter().filter(is_foreign))
    }

    #[test]
    fn a_file_should_have_the_content_of_the_last_successful_write() {
        let mut edits = started();
        assert_eq!(foreign(&edits), ["one", "two"]);
        edits.on_write(PersistId(1), &Persist::Tags(tags("one")));
        edits.on_write(PersistId(2), &Persist::Tags(tags("two")));
        edits.on_write_end(PersistId(1), true);
        edits.on_write_end(PersistId(2), false);
        edits.on_read_start();
        assert_eq!(foreign(&edits), ["start", "two"]);
    }

    #[test]
    fn a_file_is_not_judged_if_a_write_overlaps_its_read() {
        for is_write_first in [true, false] {
            let mut edits = started();
            edits.on_read_start();
            edits.on_write(PersistId(1), &Persist::Tags(tags("one")));
            if is_write_first {
                edits.on_read_start();
            }
            edits.on_write_end(PersistId(1), true);
            assert_eq!(foreign(&edits), [""; 0]);
        }
    }
}

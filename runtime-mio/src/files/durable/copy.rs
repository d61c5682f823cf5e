//! Writes new content for a file to another place, for the same readers.
//!
//! The content may have secrets, and the program that checks it may run as another user. Who can read
//! a file also depends on the directories above it, so the copy's own mode must express both.

#![expect(clippy::disallowed_methods, reason = "only `serf watch` calls it")]

use std::fs::File;
use std::path::Path;

use super::{Attributes, Disk as _, PRIVATE, RealDisk, SHARED, parent, write_beside, written_file};

/// Writes a new file `copy` for those who can read `original`. It needs a directory of its own,
/// which is opened to everybody.
///
/// # Errors
/// Returns the complete message about the step that failed.
pub fn write_like(copy: &Path, content: &[u8], original: Option<&Path>) -> Result<(), String> {
    let original = original.and_then(|path| written_file(path).ok());
    let like = original.as_deref().and_then(|path| readers(path, copy));
    // On a volume with fixed modes, a copy with fewer readers will do.
    let is_narrower = || {
        let both = attributes(copy).zip(like);
        both.is_some_and(|(copy, (wanted, _))| !copy.admits_more_than(wanted))
    };
    match write_beside(&mut RealDisk, copy, content, like, PRIVATE) {
        Err(error) if error.is_fixed_mode() && is_narrower() => {}
        written => written.map_err(|it| it.to_string())?,
    }
    // The umask may have closed the directory. If it stays so, only the watcher's user can check.
    let directory = parent(copy);
    if let (Ok(mut file), Some(found)) = (File::open(directory), attributes(directory)) {
        let mode = found.mode | 0o011;
        _ = RealDisk.set_attributes(&mut file, Attributes { mode, ..found }, directory);
    }
    Ok(())
}

fn attributes(path: &Path) -> Option<Attributes> {
    RealDisk.attributes(path).ok()?
}

/// Returns the attributes for the copy, and the file whose access list it gets.
fn readers<'a>(original: &'a Path, copy: &'a Path) -> Option<(Attributes, &'a Path)> {
    let directory = parent(original).canonicalize().ok()?;
    let mut closed: Vec<_> = directory
        .ancestors()
        .map(attributes)
        .collect::<Option<_>>()?;
    closed.retain(|it| it.mode & 0o001 == 0);
    // An empty file shows what a missing original will be like.
    write_beside(&mut RealDisk, copy, &[], None, SHARED).ok()?;
    let new = attributes(copy)?;
    let found = RealDisk.attributes(original).ok()?;
    let (file, like) = found.map_or((new, copy), |it| (it, original));
    let Some(&Attributes { uid, gid, .. }) = closed.first() else {
        return Some((file, like));
    };
    let admits_group = |it: &Attributes| it.mode & 0o010 != 0;
    let is_open = file.mode & if file.gid == gid { 0o040 } else { 0o004 } != 0;
    // A mode cannot demand two groups, and either alone would let others in.
    let group_reads = is_open && closed.iter().all(|it| it.gid == gid && admits_group(it));
    // An owner is taken to be in the groups of the directories above, except in root's.
    let may_enter = |uid| {
        closed
            .iter()
            .all(|it| it.uid == uid || admits_group(it) && it.gid != 0)
    };
    let mut owners = [file.uid].into_iter().chain(is_open.then_some(uid));
    let uid = owners
        .find(|&it| it != new.uid && may_enter(it))
        .unwrap_or(new.uid);
    let mode = if group_reads { 0o640 } else { PRIVATE };
    Some((
        Attributes {
            mode,
            uid,
            gid,
            ..file
        },
        like,
    ))
}

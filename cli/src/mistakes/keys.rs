//! Tells which words of a command line may be a misplaced key, so that no message repeats them.
//!
//! A machine ID decodes as a key too. So the words that stand where a command takes the name of a node are
//! left alone.

use std::ffi::OsString;

use clap::Command;
use villein_daemon::config::KeyMask;

use crate::args::{self, is_flag};

/// Returns the mask for the arguments of a command.
pub(crate) fn key_mask(command: &Command, words: &[OsString]) -> KeyMask {
    let line = args::split(command, words);
    let name_flags = line.flags.iter().filter(|flag| match &*flag.name {
        "node" | "name" => true,
        "rpc-addr" | "bind" | "advertise" | "join" | "retry-join" => {
            KeyMask::may_name_host(&flag.value.to_string_lossy())
        }
        _ => false,
    });
    let mut names = Vec::from_iter(name_flags.map(|flag| &flag.value));
    if !matches!(command.get_name(), "agent" | "keys" | "keygen") {
        // What follows a misplaced flag is its value, and no name has padding.
        let operands = line.operands.unwrap_or_default().iter();
        let before_flags = operands.take_while(|word| !is_flag(word));
        names.extend(before_flags.filter(|word| !word.as_encoded_bytes().contains(&b'=')));
    }
    let names = names.iter().map(|name| name.to_string_lossy().into_owned());
    KeyMask::of_command(words, names.collect())
}

//! Finds the names of nodes in a configuration, which messages must show even if they decode as a key.

use super::{Flags, Settings};
use crate::key_mask::KeyMask;

/// The settings from which [`KeyMask::of`] takes names.
const KEYS_WITH_NAMES: [&str; 6] = [
    "node_name",
    "start_join",
    "retry_join",
    "bind",
    "advertise",
    "rpc_addr",
];

impl KeyMask {
    /// Returns the mask for the messages of an agent with these settings.
    pub fn of(settings: &Settings) -> Self {
        let targets = settings.start_join.iter().chain(&settings.retry_join);
        let addresses = targets.chain([&settings.bind, &settings.advertise, &settings.rpc_addr]);
        let mut names = Vec::from_iter(addresses.filter(|it| Self::may_name_host(it)).cloned());
        names.push(String::from_utf8_lossy(&settings.node_name).into_owned());
        Self::sparing(names)
    }

    /// Returns the mask for an agent whose configuration cannot be loaded.
    pub fn of_invalid(flags: &Flags) -> Self {
        Self::of(&flags.salvage(&KEYS_WITH_NAMES))
    }
}

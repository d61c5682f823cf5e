//! Exposes the parsers and encoders of operator-editable files to the fuzz targets.

use villein_core::keyring::Key;
use villein_core::types::Tags;

use crate::agent::{Settings, kept};
use villein::daemon::settings::config_file;
use villein::daemon::settings::json_file::JsonFile;

/// Parses a tags file.
///
/// # Errors
/// Returns the agent's error message.
pub fn tags(text: &[u8]) -> Result<Tags, String> {
    kept::read_tags(text, "tags.json")
}

/// Encodes a tags file.
///
/// # Errors
/// Returns an error if a tag is not UTF-8.
pub fn write_tags(tags: &Tags) -> Result<Vec<u8>, String> {
    kept::encode_tags(tags)
}

/// Parses a keyring file.
///
/// # Errors
/// Returns the agent's error message.
pub fn keys(text: &[u8]) -> Result<Vec<Key>, String> {
    kept::read_keys(text, "keys.json").map(|(keys, _)| keys)
}

/// Encodes a keyring file.
///
/// # Errors
/// Never returns an error.
pub fn write_keys(keys: &[Key]) -> Result<Vec<u8>, String> {
    kept::encode_keys(keys)
}

/// Parses a configuration file.
///
/// # Errors
/// Returns the agent's error message.
pub fn config(text: &[u8]) -> Result<(), String> {
    config_file::merge(&JsonFile::new("agent.json", text), &mut Settings::default())
}

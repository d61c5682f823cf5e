//! Reads a key from standard input, because every local user can see a command line.

use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _};

use villein::internal::os::stdio;
use villein_core::Key;
use villein_core::internal::saved_text::decode;

use crate::error::{ErrorMessage, Hint};
use crate::ui;

/// Far more than a key with any white space around it.
const BYTES_MAX: u64 = 4096;

/// Returns the value of a flag, or the key on standard input if that value is `-`.
pub(super) fn key_of(value: &[u8]) -> Result<Vec<u8>, ErrorMessage> {
    if value != b"-" {
        return Ok(value.to_vec());
    }
    read()
        .map(String::into_bytes)
        .map_err(|problem| ErrorMessage {
            text: format!("Error reading the key from standard input: {problem}"),
            hint: Some(Hint::PipeKey),
        })
}

fn read() -> Result<String, String> {
    let mut input = BufReader::new(stdio::stdin()).take(BYTES_MAX);
    let mut bytes = Vec::new();
    let read = if io::stdin().is_terminal() {
        ui::complain("Enter the key:");
        input.read_until(b'\n', &mut bytes)
    } else {
        input.read_to_end(&mut bytes)
    };
    read.map_err(|error| error.to_string())?;
    let text = decode(&bytes).text;
    let mut words = text.split_whitespace();
    let key = words.next().ok_or("it is empty")?;
    if words.next().is_some() || input.limit() == 0 {
        return Err("it has more than a key".into());
    }
    Key::from_base64(key).map_err(|error| error.to_string())?;
    Ok(key.to_owned())
}

//! Output formats of commands: text and JSON.

use serde_json::Value;
use villein::internal::os::console::escape_line;
use villein_core::internal::go::quoted::GoQuoted;
use villein_daemon::json;

use crate::ui;

/// The result of a command in both formats.
pub(crate) trait Output {
    /// Returns the text for people, without a final newline.
    fn text(&self) -> Vec<u8>;

    /// Returns the JSON value for programs. Fields are printed in the order given here.
    fn json(&self) -> Value;
}

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    Json,
}

impl Form {
    /// Prints a line about the progress of a command. JSON has only the result.
    pub(crate) fn progress(self, line: impl AsRef<[u8]>) {
        if self == Self::Text {
            ui::print(line);
        }
    }
}

/// The clap id of the flag in [`OutputArgs`]. Hints use it to tell this flag from the `-format` of
/// commands such as `run`, which accepts more than text and json.
pub(crate) const TEXT_OR_JSON: &str = "text_or_json";

/// The flag `-format`. Its value is parsed only when a command needs it, because Serf reports some
/// other errors first.
#[derive(Debug, clap::Args)]
pub(crate) struct OutputArgs {
    /// Output format: text or json
    #[arg(id = TEXT_OR_JSON, long = "format", value_name = "FORMAT", default_value = "text")]
    pub(crate) format: String,
}

impl OutputArgs {
    /// Parses the value. The error is a complete message.
    pub(crate) fn form(&self) -> Result<Form, String> {
        match self.format.as_str() {
            "text" => Ok(Form::Text),
            "json" => Ok(Form::Json),
            other => Err(format!(
                "Encoding error: Invalid output format {}",
                GoQuoted(other.as_bytes())
            )),
        }
    }
}

/// Prints the result in the given format. The error is a complete message.
pub(crate) fn show(output: &impl Output, form: Form) -> Result<(), String> {
    match form {
        Form::Text => ui::print(output.text()),
        Form::Json => show_json(&output.json())?,
    }
    Ok(())
}

/// Prints a JSON document. The error is a complete message.
pub(crate) fn show_json(value: &Value) -> Result<(), String> {
    let text = json::render(value).map_err(|error| format!("Encoding error: {error}"))?;
    ui::print_exact(text);
    Ok(())
}

/// Converts names and values to a JSON object.
pub(crate) fn object(pairs: &[(Vec<u8>, Vec<u8>)]) -> Value {
    pairs
        .iter()
        .map(|(name, value)| (lossy(name), lossy(value)))
        .collect()
}

/// Converts bytes to a string for JSON. Invalid UTF-8 is replaced.
pub(crate) fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Converts text from a peer to one line that is safe to print.
pub(crate) fn shown(bytes: &[u8]) -> String {
    lossy(&escape_line(bytes))
}

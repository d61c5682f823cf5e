//! Turns a list into text.
//!
//! Names and tags come from other hosts, and the text often configures a privileged program. So a
//! template sees only *plain* names and tags, which consist of ASCII letters, digits and `._-:/@+`,
//! unless it asks for `raw_tags`. A member that it cannot render is left out instead of blocking
//! the file.

mod jinja;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use villein::internal::os::errors::os_error;
use villein_daemon::member_line;

use self::jinja::{Template, is_plain};
use super::member::{Member, Name};
use crate::commands::stopwatch;
use crate::output::lossy;

const SOURCE_BYTES_MAX: usize = 1 << 20;
/// Time for trying the members one by one. The limits of a single rendering are in `jinja.rs`.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

/// The names of the members that an output omits, by reason.
pub(super) type LeftOut = BTreeMap<String, Vec<Name>>;

/// The result of rendering a list.
pub(super) struct Rendering {
    /// The text, or the reason why there is none.
    pub(super) output: Result<Vec<u8>, String>,
    pub(super) left_out: LeftOut,
}

/// The format of the output.
pub(super) enum Renderer {
    /// No template: one line per member, as handlers of member events get on standard input.
    Lines,
    Template(PathBuf, Box<Template>),
}

impl Renderer {
    /// Reads the template, if there is one. The error names its file and line.
    pub(super) fn load(path: Option<PathBuf>) -> Result<Self, String> {
        let Some(path) = path else {
            return Ok(Self::Lines);
        };
        let template = Template::compile(path.display().to_string(), read_source(&path)?)?;
        Ok(Self::Template(path, Box::new(template)))
    }

    /// Reads the template again. After an error, the old one stays.
    pub(super) fn reload(&mut self) -> Result<(), String> {
        if let Self::Template(path, _) = self {
            *self = Self::load(Some(path.clone()))?;
        }
        Ok(())
    }

    /// Renders the members that can be rendered.
    pub(super) fn render(&self, list: &[Member]) -> Rendering {
        let mut left_out = LeftOut::new();
        let output = self.render_usable(list, &mut left_out);
        Rendering { output, left_out }
    }

    fn render_usable(&self, list: &[Member], left_out: &mut LeftOut) -> Result<Vec<u8>, String> {
        let mut leave_out = |member: &Member, reason| {
            left_out
                .entry(reason)
                .or_default()
                .push(member.name.clone());
        };
        let (plain, odd): (Vec<_>, Vec<_>) = list.iter().partition(|it| is_plain(&it.name));
        for member in odd {
            let reason = "a name may have only ASCII letters, digits and ._-:/@+";
            leave_out(member, reason.to_owned());
        }
        let everybody_left_out = || "every member is left out".to_owned();
        if plain.is_empty() && !list.is_empty() {
            return Err(everybody_left_out());
        }
        let Self::Template(_, template) = self else {
            let line = |it: &&Member| member_line(&it.name, it.addr.ip(), &it.tags);
            return Ok(plain.iter().flat_map(line).collect());
        };
        let error = match template.render(&plain) {
            Err(error) if !plain.is_empty() => error,
            result => return result,
        };
        // The error does not say which member has caused it, so each is tried alone.
        let began = stopwatch();
        let mut usable = Vec::new();
        for member in plain {
            if began.elapsed() > SEARCH_TIME_MAX {
                return Err(error);
            }
            match template.render(&[member]) {
                Ok(_) => usable.push(member),
                Err(reason) => leave_out(member, reason + &hidden_tags(member)),
            }
        }
        if usable.is_empty() {
            return Err(everybody_left_out());
        }
        template.render(&usable)
    }
}

/// Returns a remark to append to a rendering error. It names the member's tags that are not plain.
/// A template does not find those in `tags`, which may be the cause: with `role="web 1"`,
/// `m.tags.role` fails as undefined although the member has that tag.
fn hidden_tags(member: &Member) -> String {
    let is_hidden = |(key, value): &(&Vec<u8>, &Vec<u8>)| !is_plain(key) || !is_plain(value);
    let hidden = member.tags.iter().filter(is_hidden);
    let keys = Vec::from_iter(hidden.map(|(key, _)| lossy(key)));
    if keys.is_empty() {
        return String::new();
    }
    format!(" (tags that are not plain text: {})", keys.join(", "))
}

/// Reads a template as editors save it. As in Jinja, the output has Unix line endings.
fn read_source(path: &Path) -> Result<String, String> {
    let file = path.display();
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|it| it.take(SOURCE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read the template '{file}': {}", os_error(&error)))?;
    if bytes.len() > SOURCE_BYTES_MAX {
        let most = SOURCE_BYTES_MAX >> 20;
        return Err(format!("{file}: a template can have at most {most} MiB"));
    }
    let text = decode(&bytes)
        .map_err(|line| format!("{file}:{line}: the text is not UTF-8: save it as UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    // An editor may have truncated the file in the middle of saving it. Rendering that would empty
    // the output file.
    if text.trim().is_empty() {
        return Err(format!("{file}:1: the template is empty"));
    }
    Ok(text)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The error is the number of the invalid line.
fn decode(bytes: &[u8]) -> Result<String, usize> {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            // Zero bytes are a sign of UTF-16 without a byte order mark.
            let is_invalid = |line: &[u8]| line.contains(&0) || str::from_utf8(line).is_err();
            return match bytes.split(|&byte| byte == b'\n').position(is_invalid) {
                Some(index) => Err(index + 1),
                None => Ok(String::from_utf8_lossy(bytes).into_owned()),
            };
        }
    };
    let (pairs, rest) = bytes.as_chunks();
    let units = Vec::from_iter(pairs.iter().copied().map(unit));
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() && !text.contains('\0') => Ok(text),
        _ => Err(1),
    }
}

#[cfg(test)]
mod tests;

//! `sim serve`: the report of a scenario as an editor in the browser.
//!
//! # Invariants
//!
//! - The scenario's text is the only state, and the page holds it. Each request brings the text, so
//!   any number of pages can be open, and `sim run` on the saved file repeats what a page showed.
//! - Only the user's own page is served (`http.rs`), and no file but the scenario's is changed
//!   (`file.rs`). No other is read, except the configurations that it names on disk.
//!
//! `connections.rs` reads the requests.
//! `edit.rs` turns a click into a step, `jobs.rs` limits and cancels runs, and `page/` has the
//! browser's part, which `main.js` starts.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use mio::net::TcpListener;
use serde::Deserialize;
use serde_json::{Value, json};
use villein_core::Time;
use villein_sim::report;
use villein_sim::report::html::editor::{self, Progress};
use villein_sim::scenario::Scenario;
use villein_sim::search::suggest::{Suggestion, phases};

use self::edit::EditorAction;
use self::file::File;
use self::http::{Refusal, Reply, Request, Status, Token};
use self::jobs::{Job, Jobs};

use crate::commands::console;

mod connections;
mod edit;
mod file;
mod http;
mod jobs;

/// The scenario that the page starts with if there is no file.
const BLANK: &str = include_str!("blank.toml");
/// The name under which a scenario without a file is downloaded.
const BLANK_NAME: &str = "scenario.toml";

const SCRIPTS: [(&str, &str); 10] = [
    ("actions.js", include_str!("page/actions.js")),
    ("cluster.js", include_str!("page/cluster.js")),
    ("diagram.js", include_str!("page/diagram.js")),
    ("dom.js", include_str!("page/dom.js")),
    ("file.js", include_str!("page/file.js")),
    ("main.js", include_str!("page/main.js")),
    ("server.js", include_str!("page/server.js")),
    ("source.js", include_str!("page/source.js")),
    ("state.js", include_str!("page/state.js")),
    ("steps.js", include_str!("page/steps.js")),
];

/// Edit a scenario in the browser.
///
/// Prints a local address, and runs until Ctrl-C. Select nodes on the page, break or repair them, and
/// see their views and messages. Each action becomes a step of the scenario, which you can save for
/// `sim run`.
#[derive(clap::Args)]
pub(crate) struct Serve {
    /// Scenario file to load and save. If it is missing, the page starts with five healthy nodes.
    file: Option<PathBuf>,
    /// Port on 127.0.0.1 (default: any free one).
    #[arg(long)]
    port: Option<u16>,
}

impl Serve {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        let file = self.file.map(File::open).transpose()?;
        let port = self.port.unwrap_or(0);
        let (address, listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port).into())
            .and_then(|it| Ok((it.local_addr()?, it)))
            .map_err(|error| format!("cannot listen on 127.0.0.1:{port}: {error}"))?;
        let site = &Site {
            name: file
                .as_ref()
                .map_or_else(|| BLANK_NAME.to_owned(), File::name),
            file,
            jobs: Jobs::default(),
        };
        let token = Token::new()?;
        console::print(&format!("http://{address}/{token}/\n"));
        if console::loss().is_some() {
            return Err("nobody can open the editor without its address".to_owned());
        }
        console::complain_line("Open this address in a browser. Ctrl-C stops the server.");
        let Err(error) = connections::serve(listener, &token, &|request| site.answer(request));
        Err(format!("cannot wait for connections: {error}"))
    }
}

/// A request of the page. Times are in milliseconds.
#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "lowercase")]
enum Call {
    Start,
    Read,
    /// Returns a value that changes with the configurations.
    Configs,
    Shift {
        text: String,
        index: usize,
        by: i32,
    },
    Delete {
        text: String,
        index: usize,
    },
    /// `known` is the text that the page has last read or saved.
    Save {
        text: String,
        known: Option<String>,
    },
    Step {
        text: String,
        at: u32,
        nodes: Vec<String>,
        verb: EditorAction,
    },
    Expect {
        text: String,
        job: Job,
        at: u32,
    },
    Seed {
        text: String,
    },
    Run {
        text: String,
        job: Job,
    },
    Packets {
        text: String,
        job: Job,
        at: u32,
    },
    Progress {
        job: Job,
    },
}

struct Site {
    /// The scenario's name in messages and commands.
    name: String,
    file: Option<File>,
    jobs: Jobs,
}

impl Site {
    fn answer(&self, request: &Request) -> Result<Reply, Refusal> {
        let path = request.path.as_str();
        let script = SCRIPTS.iter().find(|(name, _)| *name == path);
        match (request.method.as_str(), path, script) {
            ("GET", "", _) => {
                let page = villein_page::editor_page(&self.name, include_str!("page/editor.html"));
                Ok(Reply::new("text/html", page))
            }
            ("GET", "editor.css", _) => Ok(Reply::new("text/css", include_str!("page/editor.css"))),
            ("GET", _, Some((_, text))) => Ok(Reply::new("text/javascript", *text)),
            ("POST", "call", _) => {
                let result = self.call(request.json()?)?;
                Ok(Reply::new("application/json", result.to_string()))
            }
            _ => Err(Refusal::new(Status::NotFound, "there is no such page")),
        }
    }

    fn call(&self, call: Call) -> Result<Value, Refusal> {
        let file = || {
            let file = self.file.as_ref();
            file.ok_or_else(|| Refusal::new(Status::NotFound, "the server has no file"))
        };
        Ok(match call {
            Call::Start => json!({
                "name": self.name,
                "hasFile": self.file.is_some(),
                "blank": BLANK,
                "command": report::command(["run", &self.name, "--snapshot=update", "--seeds=0..20"]),
            }),
            Call::Read => json!(file()?.read()?),
            Call::Save { text, known } => json!(file()?.save(&text, known.as_deref())?),
            Call::Step {
                text,
                at,
                nodes,
                verb,
            } => {
                let text = edit::step(&text, &self.parse(&text)?, time(at), &nodes, &verb)?;
                self.parse(&text)?;
                json!(text)
            }
            Call::Configs => json!(file()?.config_versions()),
            Call::Shift { text, index, by } => {
                let text = edit::shift(&text, &self.parse(&text)?, index, by)?;
                self.parse(&text)?;
                json!(text)
            }
            Call::Delete { text, index } => json!(edit::delete(&text, &self.parse(&text)?, index)?),
            Call::Seed { text } => json!(edit::next_seed(&text, &self.parse(&text)?)?),
            Call::Expect { text, job, at } => {
                let scenario = self.parse(&text)?;
                let play = |progress: Progress<'_>| {
                    let found = suggest(&scenario, time(at), progress);
                    let found = found.map_err(|problem| Refusal::new(Status::Invalid, problem));
                    progress(100).then_some(found).transpose()
                };
                let found = self.jobs.perform(&job, play)?;
                json!(edit::expect(&text, &scenario, &found)?)
            }
            Call::Run { text, job } => self.jobs.perform(&job, |progress| {
                Ok(editor::run(self.parse(&text)?, progress))
            })?,
            Call::Packets { text, job, at } => self.jobs.perform(&job, |progress| {
                Ok(editor::packets(self.parse(&text)?, time(at), progress))
            })?,
            Call::Progress { job } => json!(self.jobs.percent(&job)),
        })
    }

    fn parse(&self, text: &str) -> Result<Scenario, Refusal> {
        let readable = self.file.as_ref().map_or_else(Vec::new, File::config_paths);
        let scenario =
            Scenario::parse_confined(&self.name, text, &readable).map_err(|error| Refusal {
                line: Some(error.line),
                ..Refusal::new(Status::Invalid, error.message())
            })?;
        jobs::check_size(&scenario)?;
        Ok(scenario)
    }
}

/// Returns the views that follow from the last step at or before the cursor.
fn suggest(scenario: &Scenario, at: Time, progress: Progress<'_>) -> Result<Suggestion, String> {
    if phases(scenario).iter().all(|phase| phase.start != at) {
        return super::suggest::at(scenario, at, progress);
    }
    // An expectation is checked before the steps at its time, which the page already shows.
    let found = super::suggest::at(scenario, at + Duration::from_millis(1), progress)?;
    if found.slowest.is_zero() {
        let message = "no view changes before the next step or the end; choose a later time";
        return Err(message.to_owned());
    }
    Ok(found)
}

fn time(millis: u32) -> Time {
    Time::ZERO + Duration::from_millis(millis.into())
}

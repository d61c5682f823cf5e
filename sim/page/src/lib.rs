//! The page of `sim run`, `sim replay` and `serf xray`: one HTML file without external resources.
//!
//! It holds one JSON object and the scripts that draw it. Times are in milliseconds since the start.
//! Nodes are numbers of the type `N`. Of the nodes' views of each other, only the changes are stored.

use serde::{Serialize, Serializer};
use serde_json::Value;

/// Largest number of nodes. Each pair of them takes a cell.
pub const NODES_MAX: usize = 1_000;
/// Largest number of changes. Each takes 8 bytes.
pub const CHANGES_MAX: usize = 3_000_000;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPTS: [&str; 6] = [
    include_str!("model.js"),
    include_str!("canvas.js"),
    include_str!("charts.js"),
    include_str!("causes.js"),
    include_str!("matrix.js"),
    include_str!("page.js"),
];

/// The content of a page. Parts without data are not shown.
#[derive(Default, Serialize)]
#[serde(bound = "N: Serialize + Copy + Into<u32>")]
pub struct Page<'a, N> {
    /// The origin of the data, which selects some words.
    pub source: Source,
    /// The first line.
    pub heading: &'a str,
    /// Smaller text behind the heading.
    pub title: &'a str,
    /// A word in front of the heading.
    pub badge: &'a str,
    /// `true` if the badge is green.
    pub ok: bool,
    /// Names with values, below the heading.
    pub facts: Vec<(&'a str, String)>,
    /// The command that makes the page again.
    pub repeat: String,
    /// Unix time of the start. `None` for a simulated run.
    pub wall: Option<u64>,
    /// Time of the last data. It is at least 1.
    pub end: u64,
    /// The time at which the page opens, if it is not that of the first finding.
    pub opens_at: Option<u64>,
    /// The names of the nodes.
    pub nodes: Vec<&'a str>,
    /// The name, the address, the status and the tags of each member of a running cluster.
    pub members: Vec<[String; 4]>,
    /// The problems with their times.
    pub findings: Vec<(u64, String)>,
    /// Preformatted text about the causes of the problems.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub explanation: String,
    /// The limits of what is shown.
    pub notes: Vec<String>,
    /// Numbers for the whole time.
    pub counters: Vec<(&'a str, u64)>,
    /// The faults and steps on the time axis.
    pub bars: Vec<Bar>,
    /// The changes at each node, sorted by time.
    #[serde(serialize_with = "groups")]
    pub changes: &'a [(u64, N, Change)],
    /// The causes of reports: time, node and member, the time and text of the packet, and the place
    /// in `blamed`.
    pub causes: Vec<(u64, N, N, u64, &'a str, usize)>,
    /// The faults that causes name, each with its start.
    pub blamed: Vec<(u64, &'a str)>,
    /// Names of the processes on a host, from the first one that does not have the host's name.
    pub aliases: &'a [(u64, N, String)],
    /// Changes of the local health scores. `None` if they are not known.
    pub health: Option<&'a [(u64, N, u8)]>,
    /// The traffic, if it is known.
    pub traffic: Option<&'a Traffic>,
    /// Events and queries: the text, and the time and node of each node's first delivery.
    pub spreads: &'a [(String, Vec<(u64, N)>)],
    /// Timeline entries: time, kind, nodes, and a text, a list of members, or an object with both
    /// as `text` and `about`.
    pub entries: Vec<(u64, &'a str, Vec<N>, Value)>,
    /// The folded timeline, which is shown first if there is one. Its objects also have the nodes as
    /// text in `who`, and a list of `causes`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub story: Vec<(u64, &'a str, Vec<N>, Value)>,
    /// Lost packets: the time, the sender, the receiver and the text.
    pub lost: Vec<(u64, N, N, String)>,
}

/// The origin of a page's data.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub enum Source {
    /// A run of the simulator.
    #[default]
    Simulation,
    /// The recordings of real agents.
    Recordings,
    /// Questions to a running cluster.
    Looks,
}

/// A bar or a mark on the time axis.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Bar {
    /// The lane in which it is drawn. `charts.js` has their order and colours.
    pub lane: &'static str,
    /// The start.
    pub from: u64,
    /// The end of a bar; `None` for a mark.
    pub until: Option<u64>,
    /// The label.
    pub text: String,
}

/// The traffic of all nodes in each interval.
#[derive(Debug, Default, Serialize)]
pub struct Traffic {
    /// Length of an interval.
    pub interval: u64,
    /// Number of packets.
    pub packets: Vec<u64>,
    /// Their bytes.
    pub bytes: Vec<u64>,
    /// Bytes that were written to streams.
    pub stream_bytes: Vec<u64>,
}

/// A node's view of a member. The scripts use the numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Belief {
    /// Not listed.
    #[default]
    Unknown = 0,
    /// A member that responds.
    Alive = 1,
    /// A member that does not respond, but can still refute the suspicion.
    Suspect = 2,
    /// A member that is about to leave.
    Leaving = 3,
    /// A member that has left.
    Left = 4,
    /// A member that has failed.
    Failed = 5,
}

/// State of a process. The scripts use the numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Process {
    /// No process runs. Its views are discarded.
    #[default]
    Down = 10,
    /// The process runs.
    Up = 11,
    /// The process is frozen.
    Frozen = 12,
    /// Nothing is known about a real process. Its views are discarded.
    Unseen = 13,
}

/// A change at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The node's view of a member.
    Belief {
        /// The member's number.
        of: u32,
        /// The new view.
        belief: Belief,
        /// The member's incarnation in it.
        incarnation: u32,
    },
    /// The node's own process.
    Process(Process),
}

impl<N: Serialize + Copy + Into<u32>> Page<'_, N> {
    /// Returns the HTML file.
    pub fn html(&self) -> String {
        let data = serde_json::to_string(self).expect("numbers and texts are JSON");
        document(self.heading, &data, "", "")
    }
}

/// Returns a page without data, followed by the markup of an editor, which calls the script's `show`
/// with each report. It may load files from its own server.
pub fn editor_page(title: &str, editor: &str) -> String {
    let policy = " 'self'; style-src-elem 'unsafe-inline' 'self'; connect-src 'self'";
    document(title, "null", policy, editor)
}

/// Fills the places of `page.html`.
fn document(title: &str, data: &str, policy: &str, editor: &str) -> String {
    // Within a script element, only `<` can end the element or start a comment.
    let data = data.replace('<', "\\u003c");
    let title = title.replace('&', "&amp;").replace('<', "&lt;");
    let mut page = String::with_capacity(data.len() + 100_000);
    let mut rest = PAGE;
    for (place, text) in [
        ("{{policy}}", policy),
        ("{{title}}", &title),
        ("{{style}}", STYLE),
        ("{{data}}", &data),
        ("{{script}}", &SCRIPTS.concat()),
        ("{{editor}}", editor),
    ] {
        let (before, after) = rest
            .split_once(place)
            .expect("the page has each place once, in this order");
        page.push_str(before);
        page.push_str(text);
        rest = after;
    }
    page + rest
}

/// Encodes the changes. Those with the same time, node and state form one group: time since the
/// previous group, node, state, incarnation, members. A negative number -n means n more members that
/// follow the last one. A change of a process has a state of 10 or more, with nothing after it.
fn groups<N: Copy + Into<u32>, S: Serializer>(
    changes: &[(u64, N, Change)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut groups: Vec<Vec<i64>> = Vec::new();
    let (mut last, mut key, mut before) = (0, None, 0);
    for &(at, node, change) in changes {
        let node = i64::from(node.into());
        let since = i64::try_from(at - last).unwrap_or(i64::MAX);
        let (of, belief, incarnation) = match change {
            Change::Belief {
                of,
                belief,
                incarnation,
            } => (of, belief as i64, i64::from(incarnation)),
            Change::Process(process) => {
                groups.push(vec![since, node, process as i64]);
                (last, key) = (at, None);
                continue;
            }
        };
        match groups
            .last_mut()
            .filter(|_| key == Some((at, node, belief, incarnation)))
        {
            Some(group) if of == before + 1 => match group.last_mut() {
                Some(more) if *more < 0 => *more -= 1,
                _ => group.push(-1),
            },
            Some(group) => group.push(i64::from(of)),
            None => groups.push(vec![since, node, belief, incarnation, i64::from(of)]),
        }
        (last, key, before) = (at, Some((at, node, belief, incarnation)), of);
    }
    groups.serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_one_moment_to_one_belief_stand_together() {
        let change = |at, of, belief, incarnation| {
            (
                at,
                0_u32,
                Change::Belief {
                    of,
                    belief,
                    incarnation,
                },
            )
        };
        let changes = [
            (1_000, 0, Change::Process(Process::Up)),
            change(1_000, 0, Belief::Alive, 1),
            change(1_000, 1, Belief::Alive, 1),
            change(1_000, 2, Belief::Alive, 1),
            change(1_000, 3, Belief::Alive, 2),
            change(3_000, 0, Belief::Failed, 1),
            change(3_000, 2, Belief::Failed, 1),
        ];
        let page = Page {
            changes: &changes,
            ..Page::default()
        }
        .html();
        assert!(
            page.contains(r#""changes":[[1000,0,11],[0,0,1,1,0,-2],[0,0,1,2,3],[2000,0,5,1,0,2]]"#)
        );
    }
}

//! What a script gets to know of its event: the environment and the standard input (cli.md 4.2 and
//! 4.3). Users' scripts depend on both, so they follow Serf. Only a run adds variables.
//!
//! A [`HandlerEvent`] is a member event, a user event, a query or a run in this form. An
//! [`Invocation`] names one execution of a script for it, and stays with the script's output.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::IpAddr;

use villein_core::run::{RunId, RunOffer};
use villein_core::{Event, EventId, MemberInfo, Name, QueryKey, Tags};

use crate::event_filter::EventKind;
use crate::handlers::event_script::EventScript;

/// Names and values of environment variables.
pub(super) type Environment = Vec<(OsString, OsString)>;

/// The variables that only the scripts of a run get.
pub(super) const RUN_VARIABLES: [&str; 2] = ["SERF_RUN_ID", "SERF_RUN_FROM"];

/// An event in the form that scripts receive.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HandlerEvent {
    pub(crate) kind: EventKind,
    /// Name of the user event or query; empty for other events.
    pub(crate) name: Box<[u8]>,
    /// Lamport time of the user event or query; 0 for other events.
    pub(crate) ltime: u64,
    /// Set for a user event.
    pub(crate) id: Option<EventId>,
    /// Standard input of the script.
    pub(crate) input: Box<[u8]>,
    /// Key of the query, for the response.
    pub(crate) query: Option<QueryKey>,
    /// Set for a run, which scripts see as a query.
    pub(crate) run: Option<RunOrigin>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RunOrigin {
    id: RunId,
    /// The member that has asked for the run.
    from: Name,
}

/// A script's command line, and the event that it was run for.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) line: String,
    pub(crate) kind: EventKind,
    /// Name of the user event or query; empty for other events.
    pub(crate) name: String,
    pub(crate) query: Option<QueryKey>,
    /// `true` for output that other processes have written after the end of the script.
    pub(crate) is_late: bool,
}

impl HandlerEvent {
    /// Returns `None` if no handler can be configured for this event.
    pub(crate) fn of(event: &Event) -> Option<Self> {
        Some(match event {
            Event::Members { kind, members } => Self {
                kind: EventKind::Members(*kind),
                name: [].into(),
                ltime: 0,
                id: None,
                input: member_lines(members).into(),
                query: None,
                run: None,
            },
            Event::User(user) => Self {
                kind: EventKind::User,
                name: user.name.clone(),
                ltime: user.ltime.0,
                id: Some(EventId::of(user)),
                input: line_of(&user.payload),
                query: None,
                run: None,
            },
            Event::Query(query) => Self {
                kind: EventKind::Query,
                name: query.name.clone(),
                ltime: query.key.ltime.0,
                id: None,
                input: line_of(&query.payload),
                query: Some(query.key),
                run: None,
            },
            Event::Shutdown(_)
            | Event::Missed(_)
            | Event::Contact(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => return None,
        })
    }

    pub(crate) fn of_run(offer: &RunOffer) -> Self {
        Self {
            kind: EventKind::Query,
            name: offer.name.clone(),
            ltime: offer.ltime.0,
            id: None,
            input: line_of(&offer.payload),
            query: None,
            run: Some(RunOrigin {
                id: offer.id,
                from: offer.from.clone(),
            }),
        }
    }

    /// Returns the names in a member event, as its scripts read them.
    pub(super) fn member_names(&self) -> impl Iterator<Item = &[u8]> {
        let lines = self.input.split_inclusive(|&byte| byte == b'\n');
        lines.filter_map(|line| line.split(|&byte| byte == b'\t').next())
    }

    pub(crate) fn run_id(&self) -> Option<RunId> {
        self.run.as_ref().map(|run| run.id)
    }

    /// Names the execution of a command line for this event.
    pub(crate) fn invocation(&self, line: &str) -> Invocation {
        Invocation {
            line: line.to_owned(),
            kind: self.kind,
            name: String::from_utf8_lossy(&self.name).into_owned(),
            query: self.query,
            is_late: false,
        }
    }

    /// Returns `true` if the script handles this event. A run starts no catch-all handler, because a
    /// mistyped name would then succeed everywhere.
    pub(crate) fn matches(&self, script: &EventScript) -> bool {
        script.is_for(self.kind, &self.name) && !(self.run.is_some() && script.name.is_empty())
    }

    /// Returns the number of bytes that the event occupies in the queue.
    pub(crate) const fn bytes(&self) -> usize {
        self.name.len() + self.input.len()
    }

    /// Returns the environment variables that are added to those of the agent.
    ///
    /// # Errors
    /// Returns an error that names the variable if a value contains a zero byte. The script is then
    /// not run.
    pub(crate) fn environment(&self, node: &Name, tags: &Tags) -> io::Result<Environment> {
        let variables = self.variables(node, tags);
        for (name, value) in &variables {
            if value.as_encoded_bytes().contains(&0) {
                let name = name.display();
                let why =
                    format!("the value of {name} has a zero byte, which no variable can have");
                return Err(io::Error::other(why));
            }
        }
        Ok(variables)
    }

    fn variables(&self, node: &Name, tags: &Tags) -> Environment {
        let mut variables = Environment::new();
        let mut set = |name: &str, value: &[u8]| {
            variables.push((name.into(), crate::sys::os_string(value.to_vec())));
        };
        set("SERF_EVENT", self.kind.as_str().as_bytes());
        set("SERF_SELF_NAME", node.as_bytes());
        set("SERF_SELF_ROLE", tags.get(ROLE).map_or(b"", Vec::as_slice));
        // If several tags map to one variable, the last one wins; see `shared_variables`.
        for (key, value) in tags {
            set(&variable_of(key), value);
        }
        let (name, ltime) = match self.kind {
            EventKind::User => ("SERF_USER_EVENT", "SERF_USER_LTIME"),
            EventKind::Query => ("SERF_QUERY_NAME", "SERF_QUERY_LTIME"),
            EventKind::Any | EventKind::Members(_) => return variables,
        };
        set(name, &self.name);
        set(ltime, self.ltime.to_string().as_bytes());
        if let Some(RunOrigin { id, from }) = &self.run {
            let [id_variable, from_variable] = RUN_VARIABLES;
            set(id_variable, id.to_string().as_bytes());
            set(from_variable, from.as_bytes());
        }
        variables
    }
}

const ROLE: &[u8] = b"role";

/// Returns the payload, with a line break appended unless it is empty or already ends with one.
fn line_of(payload: &[u8]) -> Box<[u8]> {
    match payload.last() {
        None | Some(b'\n') => payload.into(),
        Some(_) => [payload, b"\n"].concat().into(),
    }
}

fn member_lines(members: &[MemberInfo]) -> Vec<u8> {
    let line = |it: &MemberInfo| member_line(it.name.as_bytes(), it.addr.ip(), &it.tags());
    members.iter().flat_map(line).collect()
}

/// Formats the line that handlers read about a member: name, IP address, role and all tags.
pub fn member_line(name: &[u8], ip: IpAddr, tags: &Tags) -> Vec<u8> {
    let pairs: Vec<_> = tags
        .iter()
        .map(|(key, value)| [key.as_slice(), b"=", value].concat())
        .collect();
    let role = tags.get(ROLE).map_or(&[][..], Vec::as_slice);
    let mut line = Vec::new();
    push_escaped(&mut line, name);
    line.extend(format!("\t{ip}\t").bytes());
    push_escaped(&mut line, role);
    line.push(b'\t');
    push_escaped(&mut line, &pairs.join(&b','));
    line.push(b'\n');
    line
}

/// Appends a field and escapes the tabs and line breaks in it.
fn push_escaped(line: &mut Vec<u8>, field: &[u8]) {
    for byte in field {
        match byte {
            b'\t' => line.extend(b"\\t"),
            b'\n' => line.extend(b"\\n"),
            byte => line.push(*byte),
        }
    }
}

/// Returns the variables that several tags map to, with the names of these tags. Scripts receive
/// the value of the last one.
pub(crate) fn shared_variables(tags: &Tags) -> Vec<(String, Vec<&[u8]>)> {
    let mut variables = BTreeMap::<String, Vec<&[u8]>>::new();
    for tag in tags.keys() {
        variables.entry(variable_of(tag)).or_default().push(tag);
    }
    variables
        .into_iter()
        .filter(|(_, tags)| tags.len() > 1)
        .collect()
}

/// Returns the variable name for a tag: `SERF_TAG_` and the name in upper case, with `_` for
/// anything but A-Z and 0-9. `my-tag` becomes `SERF_TAG_MY_TAG`.
fn variable_of(tag: &[u8]) -> String {
    let mut variable = String::from("SERF_TAG_");
    for chunk in tag.utf8_chunks() {
        variable.extend(chunk.valid().chars().map(variable_char));
        // Go treats each invalid byte as one character.
        variable.extend(chunk.invalid().iter().map(|_| '_'));
    }
    variable
}

/// Converts a character as Go does. Go maps `ſ` to its single capital, but leaves `ß`, whose
/// capital is two characters.
fn variable_char(c: char) -> char {
    let mut capitals = c.to_uppercase();
    match (capitals.next(), capitals.next()) {
        (Some(capital @ ('A'..='Z' | '0'..='9' | '_')), None) => capital,
        _ => '_',
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::config::Versions;
    use villein_core::{GossipAddr, LamportTime, MemberEventKind, Status, UserEvent};

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs
            .iter()
            .map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
            .collect()
    }

    fn user(payload: &str) -> HandlerEvent {
        let event = UserEvent {
            ltime: LamportTime(7),
            name: b"deploy".as_slice().into(),
            payload: payload.as_bytes().into(),
            coalesce: false,
        };
        HandlerEvent::of(&Event::User(event)).expect("is one")
    }

    #[test]
    fn a_member_is_a_line_of_four_fields() {
        let member = |name: &str, last: u8, pairs: &[(&str, &str)]| MemberInfo {
            name: name.into(),
            addr: GossipAddr::from_bytes(&[127, 0, 0, last], 7946).expect("an address"),
            meta: villein_core::internal::wire::tags::encode(&tags(pairs)),
            status: Status::Alive,
            versions: Versions::CURRENT,
        };
        let members = vec![
            member("n2", 12, &[("role", "d\tb"), ("a", "1\n=,")]),
            member("n\t3", 13, &[]),
        ];
        let event = Event::Members {
            kind: MemberEventKind::Join,
            members,
        };
        let converted = HandlerEvent::of(&event).expect("is one");
        let wanted = "n2\t127.0.0.12\td\\tb\ta=1\\n=,,role=d\\tb\nn\\t3\t127.0.0.13\t\t\n";
        assert_eq!(String::from_utf8_lossy(&converted.input), wanted);
    }

    #[test]
    fn a_payload_ends_with_a_line_break_unless_it_is_empty() {
        for (payload, input) in [("", ""), ("a", "a\n"), ("a\n", "a\n"), ("\n", "\n")] {
            assert_eq!(*user(payload).input, *input.as_bytes());
        }
    }

    #[test]
    fn tags_become_variables_in_capitals() {
        let names = ["my-tag.x", "9lives", "ünï", "ROLE_2"].map(|tag| variable_of(tag.as_bytes()));
        assert_eq!(
            names,
            [
                "SERF_TAG_MY_TAG_X",
                "SERF_TAG_9LIVES",
                "SERF_TAG__N_",
                "SERF_TAG_ROLE_2"
            ]
        );
        // Expected names were observed with HashiCorp's Serf.
        let odd: [(&[u8], _); 5] = [
            ("straße".as_bytes(), "SERF_TAG_STRA_E"),
            ("ﬁx".as_bytes(), "SERF_TAG__X"),
            ("ıſ".as_bytes(), "SERF_TAG_IS"),
            (b"a\xe2\x82b", "SERF_TAG_A__B"),
            (b"\xff\xf0\x9f", "SERF_TAG____"),
        ];
        for (tag, variable) in odd {
            assert_eq!(variable_of(tag), variable);
        }
        let environment =
            user("").variables(&"n1".into(), &tags(&[("role", "web"), ("dc", "a\nb")]));
        let shown: Vec<_> = environment
            .iter()
            .map(|(k, v)| (k.to_str(), v.to_str()))
            .collect();
        let wanted = [
            ("SERF_EVENT", "user"),
            ("SERF_SELF_NAME", "n1"),
            ("SERF_SELF_ROLE", "web"),
            ("SERF_TAG_DC", "a\nb"),
            ("SERF_TAG_ROLE", "web"),
            ("SERF_USER_EVENT", "deploy"),
            ("SERF_USER_LTIME", "7"),
        ];
        assert_eq!(shown, wanted.map(|(k, v)| (Some(k), Some(v))));
    }

    #[test]
    fn a_value_that_no_variable_can_have_is_refused_and_named() {
        let node = Name::from("n1");
        assert!(
            user("x")
                .environment(&node, &tags(&[("role", "db")]))
                .is_ok()
        );
        let error = user("x")
            .environment(&node, &tags(&[("my-tag", "a\0b")]))
            .expect_err("has a zero byte");
        assert_eq!(
            error.to_string(),
            "the value of SERF_TAG_MY_TAG has a zero byte, which no variable can have"
        );
    }
}

//! Drives the procedure of `serf keys -rotate` as the command line does, and follows its advice.
//!
//! Each command is a client of the agent on its host. It ends with that agent, and gives up if the
//! agent is frozen for too long.
//!
//! Safety rule: if a rotation has removed a key and succeeds, it has named each host that its agent knew
//! and that has never had the new key, unless a step prunes that host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::internal::node::Absentees;
use villein_core::internal::rotation::{
    Action, Failure, Input, KeyReply, KeyStatus, Request, Rotated, Rotation,
};
use villein_core::internal::snapshot;
use villein_core::{Command, Key, KeyRequest, Name, Node, Reply, RequestId, Stimulus, Time};

use crate::check::Broken;
use crate::describe::reply::{ReplyLine, RotationEnd};
use crate::describe::words;
use crate::scenario::{HostId, Rotate, Series, key_names};
use crate::world::hosts::{Down, Inbound};
use crate::world::schedule::ProcessEvent;
use crate::world::{POLL_INTERVAL, World};

/// The time for which `serf` waits for a member list.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Rotations {
    /// The running commands, by their number.
    clients: BTreeMap<usize, Client>,
    started: usize,
    /// The hosts that any command has named since the advice was last followed.
    advised: BTreeSet<Name>,
}

struct Client {
    host: HostId,
    step: Option<Series>,
    rotate: Rotate,
    /// `None` until the agent has told its contact.
    rotation: Option<Rotation>,
    state: State,
    /// The hosts that the agent has listed, or that its snapshot had as alive.
    known: BTreeSet<Name>,
    named: BTreeSet<Name>,
}

enum State {
    /// It waits for the reply to a request.
    Asking(RequestId, Request),
    /// From this true time on, it waits for the member list that goes with the input.
    Listing(Time, Input),
}

impl World<'_> {
    pub(super) fn start_rotation(&mut self, host: HostId, rotate: &Rotate) {
        if self.hosts[host].node().is_none() {
            let line = ReplyLine::plain(&words::rotate(rotate), "no process runs");
            return self.observer.record_reply(&self.schedule, host, line);
        }
        let client = Client {
            host,
            step: self.pending_commands.step.map(|it| it.series),
            rotate: rotate.clone(),
            rotation: None,
            state: State::Listing(self.now(), Input::Tick),
            known: self.alive_in_snapshot(host),
            named: BTreeSet::new(),
        };
        let number = self.rotations.started;
        self.rotations.started += 1;
        self.rotations.clients.insert(number, client);
        if let Some(after) = rotate.interrupt_after {
            self.schedule
                .push_for(host, after, ProcessEvent::InterruptRotation(number));
        }
        self.continue_rotation(number);
    }

    /// Returns the hosts that the agent's snapshot has as alive, unless the agent may have forgotten them.
    fn alive_in_snapshot(&self, host: HostId) -> BTreeSet<Name> {
        let parsed = snapshot::parse(self.hosts[host].disk().snapshot(), false);
        let names = parsed.book.alive().map(|(name, _)| name.clone());
        names
            .filter(|it| parsed.book.expiry(it).is_none())
            .collect()
    }

    /// Lets a command read the member list, and performs its next action.
    pub(super) fn continue_rotation(&mut self, number: usize) {
        let Some(mut client) = self.rotations.clients.remove(&number) else {
            return;
        };
        let host = client.host;
        if let State::Listing(since, _) = client.state
            && !self.hosts[host].runs()
        {
            if self.now().since(since) >= RPC_TIMEOUT {
                return self.reply_to(&client, RotationEnd::Failed, "no answer from the agent");
            }
            self.schedule
                .push_for(host, POLL_INTERVAL, ProcessEvent::Rotation(number));
            self.rotations.clients.insert(number, client);
            return;
        }
        match self.next_action(&mut client) {
            Action::Ask(request) => {
                let id = self.pending_commands.next_id(host);
                let command = Command::Key(key_request(&request));
                let input = Inbound::other(Stimulus::Command { id, command });
                self.schedule.arrive(host, Duration::ZERO, input);
                client.state = State::Asking(id, request);
            }
            Action::Wait(time) => {
                self.schedule
                    .push_for(host, time, ProcessEvent::Rotation(number));
                client.state = State::Listing(self.now() + time, Input::Tick);
            }
            Action::End(result) => return self.end_rotation(&client, result),
        }
        self.rotations.clients.insert(number, client);
    }

    fn next_action(&mut self, client: &mut Client) -> Action {
        let State::Listing(_, input) = &mut client.state else {
            unreachable!("a command continues only once it has its reply");
        };
        let Some(node) = self.hosts[client.host].core() else {
            let why = "only a Villein agent can list the keys of each member";
            return Action::End(Err(Failure::Refused(why.into())));
        };
        let rotation = match &mut client.rotation {
            Some(rotation) => rotation,
            None => {
                let key = self.hosts.key(&client.rotate.key);
                let has_no_live_target = node.has_contact() && node.has_no_live_target();
                match Rotation::new(
                    &key,
                    client.rotate.timing,
                    Some(node.contact()),
                    has_no_live_target,
                ) {
                    Ok(rotation) => client.rotation.insert(rotation),
                    Err(failure) => return Action::End(Err(failure)),
                }
            }
        };
        if rotation.awaits_target() && !node.has_no_live_target() {
            rotation.on_live_target();
        }
        let members = Vec::from_iter(
            node.members()
                .into_iter()
                .map(|it| (it.info.name, it.info.status)),
        );
        client
            .known
            .extend(members.iter().map(|(name, _)| name.clone()));
        let input = std::mem::replace(input, Input::Tick);
        let (notices, action) = rotation.handle(self.now(), input, members);
        for notice in notices {
            client.named.extend(notice.absent().iter().cloned());
            self.rotations
                .advised
                .extend(notice.absent().iter().cloned());
            let text = self.with_key_names(format!("==> {notice}"));
            self.observer
                .record_remark(&self.schedule, client.host, text);
        }
        action
    }

    /// Passes a reply to the command that waits for it, if there is one.
    pub(super) fn on_rotation_reply(&mut self, host: HostId, id: RequestId, reply: &Reply) {
        for (&number, client) in &mut self.rotations.clients {
            if let State::Asking(asked, request) = &client.state
                && (client.host, *asked) == (host, id)
            {
                let absentees = self.hosts[host]
                    .core()
                    .map(Node::absentees)
                    .unwrap_or_default();
                client.state =
                    State::Listing(self.schedule.now(), input(request, reply, absentees));
                self.schedule
                    .push_for(host, Duration::ZERO, ProcessEvent::Rotation(number));
            }
        }
    }

    /// Fails the requests of a node that a move replaces. The connections to its agent stay open.
    pub(super) fn abandon_rotation_requests(&mut self, host: HostId) {
        for (&number, client) in &mut self.rotations.clients {
            if let State::Asking(_, request) = &client.state
                && client.host == host
            {
                let input = failed(request, "the agent has moved".to_owned());
                client.state = State::Listing(self.schedule.now(), input);
                self.schedule
                    .push_for(host, Duration::ZERO, ProcessEvent::Rotation(number));
            }
        }
    }

    /// Ends a command as Ctrl-C does. Its agent still finishes the current request.
    pub(super) fn interrupt_rotation(&mut self, number: usize) {
        if let Some(client) = self.rotations.clients.remove(&number) {
            self.reply_to(&client, RotationEnd::Interrupted, "repeat the command");
        }
    }

    /// Ends the commands of an agent that has ended.
    pub(super) fn close_rotations(&mut self, host: HostId) {
        let closed = self
            .rotations
            .clients
            .extract_if(.., |_, it| it.host == host);
        for (_, client) in Vec::from_iter(closed) {
            self.reply_to(&client, RotationEnd::Failed, "the agent has ended");
        }
    }

    fn end_rotation(&mut self, client: &Client, result: Result<Rotated, Failure>) {
        match result {
            Ok(rotated) => {
                self.reply_to(client, RotationEnd::Done, &rotated.to_string());
                if rotated.removed > 0 && !self.scenario.has_attacker() {
                    self.check_named(client);
                }
            }
            Err(failure) => {
                self.rotations
                    .advised
                    .extend(failure.absent().iter().cloned());
                let text = self.with_key_names(failure.to_string());
                self.reply_to(client, RotationEnd::Failed, &text);
            }
        }
    }

    fn check_named(&mut self, client: &Client) {
        let key = self.hosts.key(&client.rotate.key);
        let holders = self.hosts.iter().filter(|it| it.has_had(&key));
        let holders = BTreeSet::from_iter(holders.map(|it| it.name()));
        let is_pruned = |name: &Name| {
            let prune = Command::ForceLeave {
                node: name.clone(),
                prune: true,
            };
            self.scenario.has_verb(|it| it.command() == Some(&prune))
        };
        let mut unnamed = client.known.difference(&client.named);
        if let Some(name) = unnamed.find(|it| !holders.contains(it) && !is_pruned(it)) {
            let broken = Broken {
                rule: "a successful rotation names the hosts that lack its key",
                seen: format!("{name} was not named"),
            };
            self.observer
                .fail(&self.schedule, Some(client.host), broken);
        }
    }

    fn reply_to(&mut self, client: &Client, end: RotationEnd, text: &str) {
        let mut line =
            ReplyLine::of_rotation(&words::rotate(&client.rotate), end, text, &client.named);
        line.step = client.step;
        self.observer
            .on_reply_line(&self.schedule, client.host, line);
    }

    /// Replaces fingerprints, which depend on the seed, by the names of their keys.
    fn with_key_names(&self, text: String) -> String {
        let names = key_names(self.scenario, self.hosts.seed()).into_values();
        names.fold(text, |text, name| {
            text.replace(&self.hosts.key(name).fingerprint(), name)
        })
    }

    /// Copies the keyring of `source` to each host that a rotation has named, if that host is down or
    /// locked out.
    pub(super) fn follow_advice(&mut self, source: HostId) {
        let Some(member) = self.hosts[source].node() else {
            return;
        };
        let advised = std::mem::take(&mut self.rotations.advised);
        let needs_copy = |&host: &HostId| {
            let state = &self.hosts[host];
            let can_rejoin = state
                .node()
                .is_some_and(|it| it.has_key_of(member) && member.has_key_of(it));
            advised.contains(state.name()) && !can_rejoin
        };
        self.copy_keyring(
            source,
            &Vec::from_iter(self.scenario.hosts().filter(needs_copy)),
        );
    }

    /// Gives hosts the keys of `source` for their next start, and restarts those that run.
    pub(super) fn copy_keyring(&mut self, source: HostId, hosts: &[HostId]) {
        let Some(member) = self.hosts[source].node() else {
            return;
        };
        let keys = Vec::from_iter(member.keys().cloned());
        for &host in hosts {
            let was_running = self.hosts[host].node().is_some();
            self.stop(host, Down::Process);
            self.hosts[host].replace_keyring(keys.clone());
            let text = format!("gets the keyring of {}", self.scenario.name(source));
            self.observer.record_remark(&self.schedule, host, text);
            if was_running {
                self.restart(host, None);
            }
        }
    }
}

fn key_request(request: &Request) -> KeyRequest {
    let bytes = |text: &[u8]| {
        let key = Key::from_base64(&String::from_utf8_lossy(text));
        key.map(|it| it.as_bytes().into()).unwrap_or_default()
    };
    match request {
        Request::Status => KeyRequest::Status,
        Request::Install(key) => KeyRequest::Install(bytes(key)),
        Request::Use(key) => KeyRequest::Use(bytes(key)),
        Request::Remove(key) => KeyRequest::Remove(bytes(key)),
    }
}

/// Returns what the command line would make of a reply.
fn input(request: &Request, reply: &Reply, absentees: Absentees) -> Input {
    let Reply::Keys(outcome) = reply else {
        return failed(request, words::answer(reply));
    };
    let messages = outcome.messages.clone().into_iter();
    let reply = KeyReply {
        asked: outcome.nodes.into(),
        error: outcome.error(),
        messages: messages.map(|(name, text)| (name, text.into())).collect(),
    };
    if *request != Request::Status {
        return Input::Changed(reply);
    }
    let rings = outcome.rings.clone().into_iter();
    let rings = rings.map(|(name, keys)| (name, Some(keys.into_iter().map(Into::into).collect())));
    let silent = outcome.missing.iter().map(|name| (name.clone(), None));
    Input::Status(KeyStatus::new(reply, rings.chain(silent)), absentees)
}

/// Returns the reply to a request that has reached no member.
fn failed(request: &Request, error: String) -> Input {
    let reply = KeyReply {
        error: Some(error),
        ..KeyReply::default()
    };
    if *request == Request::Status {
        Input::Status(KeyStatus::new(reply, []), Absentees::default())
    } else {
        Input::Changed(reply)
    }
}

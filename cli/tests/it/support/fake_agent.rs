//! A fake agent that plays one RPC connection from a script.

use std::io::{BufReader, Write};
use std::net::{Shutdown, TcpListener};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use villein_testing::{Value, map, text};

/// An expected command and the agent's reaction to it.
pub(crate) struct Step {
    command: &'static str,
    has_body: bool,
    answer: Answer,
}

/// The agent's reaction to a command.
pub(crate) enum Answer {
    /// Sends a header with an error text, which is empty for success, and then these values.
    Reply {
        error: &'static str,
        then: Vec<Value>,
    },
    /// Closes the connection without a response.
    Close,
    /// Expects no command; waits until the client closes the connection.
    Wait,
    /// Reads the command and never answers; waits until the client closes the connection.
    Silence,
}

impl Step {
    pub(crate) fn ok(command: &'static str) -> Self {
        Self::refused(command, "")
    }

    pub(crate) fn refused(command: &'static str, error: &'static str) -> Self {
        Self::with(
            command,
            Answer::Reply {
                error,
                then: Vec::new(),
            },
        )
    }

    /// Returns a step that succeeds with a body.
    pub(crate) fn body(command: &'static str, body: Value) -> Self {
        Self::with(
            command,
            Answer::Reply {
                error: "",
                then: vec![body],
            },
        )
    }

    /// Returns a step that expects no command and waits until the client disconnects.
    pub(crate) fn idle() -> Self {
        Self::with("", Answer::Wait)
    }

    pub(crate) fn with(command: &'static str, answer: Answer) -> Self {
        let has_body = !matches!(
            command,
            "stats" | "leave" | "members" | "list-keys" | "key-status"
        );
        Self {
            command,
            has_body,
            answer,
        }
    }
}

/// A fake agent for a single client.
pub(crate) struct FakeAgent {
    pub(crate) address: String,
    commands: Receiver<&'static str>,
    thread: JoinHandle<Vec<Value>>,
}

impl FakeAgent {
    /// Listens on a loopback address. After its last step the agent closes the connection.
    pub(crate) fn start(steps: Vec<Step>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let (heard, commands) = sync_channel(steps.len());
        Self {
            address,
            commands,
            thread: thread::spawn(move || serve(&listener, steps, &heard)),
        }
    }

    /// Waits until the agent has answered a command of this name.
    #[track_caller]
    pub(crate) fn wait_for(&self, command: &str) {
        while self.commands.recv().expect("the client gives the command") != command {}
    }

    /// Waits for the end of the script. Returns the request bodies in order, with `Nil` for a
    /// command without one.
    pub(crate) fn bodies(self) -> Vec<Value> {
        self.thread.join().expect("the client kept to the script")
    }
}

/// Returns the header of a response or record.
pub(crate) fn header(error: &str, seq: u64) -> Value {
    map([("Error", text(error)), ("Seq", Value::Uint(seq))])
}

/// Returns the body of a response with members.
pub(crate) fn members(members: impl Into<Vec<Value>>) -> Value {
    map([("Members", Value::Array(members.into()))])
}

fn serve(listener: &TcpListener, steps: Vec<Step>, heard: &SyncSender<&'static str>) -> Vec<Value> {
    let (mut stream, _) = listener.accept().expect("a client");
    let mut requests = BufReader::new(stream.try_clone().expect("a second handle"));
    let mut bodies = Vec::new();
    for step in steps {
        if let Answer::Wait = step.answer {
            assert!(
                Value::read(&mut requests).is_err(),
                "the client sent more than expected"
            );
            break;
        }
        let mut header = Value::read(&mut requests).expect("a header");
        // Several commands begin by asking for the agent's contact, which scripts may leave out.
        if *header.field("Command") == text("stats") && step.command != "stats" {
            let mut bytes = Vec::new();
            self::header("", header.field("Seq").uint()).encode(&mut bytes);
            map([]).encode(&mut bytes);
            stream.write_all(&bytes).expect("the client reads");
            header = Value::read(&mut requests).expect("a header");
        }
        assert_eq!(*header.field("Command"), text(step.command));
        bodies.push(if step.has_body {
            Value::read(&mut requests).expect("a body")
        } else {
            Value::Nil
        });
        if let Answer::Silence = step.answer {
            assert!(
                Value::read(&mut requests).is_err(),
                "the client sent more than expected"
            );
        }
        let Answer::Reply { error, then } = step.answer else {
            break;
        };
        let mut bytes = Vec::new();
        self::header(error, header.field("Seq").uint()).encode(&mut bytes);
        then.iter().for_each(|value| value.encode(&mut bytes));
        stream.write_all(&bytes).expect("the client reads");
        // Fails only if the test has dropped the receiver.
        let _ = heard.send(step.command);
    }
    // Most clients have already disconnected, and the error for that differs between systems.
    let _ = stream.shutdown(Shutdown::Both);
    bodies
}

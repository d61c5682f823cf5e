//! The tables of all commands and of the bodies of their replies (rpc.md 6). [`Request`], [`Body`] and
//! their encodings follow from these rows.

use villein_core::internal::msgpack::{
    Encode, ReadError, Reader, Writer, WrittenBy, nil_if_empty, read_fields,
};

use super::codec::{
    Read, blob_or_nil, handshake_version, map, omit_false, omit_none, text, unless_nil,
};
use super::{
    Coordinate, KeyOperation, KeyReport, Member, Pairs, Query, RunRequest, RunSelection, Stats,
    WhyReport,
};

/// Declares the commands. A row has the name on the wire, the variant of [`Request`] with its fields,
/// and after `->` the row of `bodies!` for its reply. Fields are written as in `structures.rs`.
/// Queries, runs and key operations have no row, because the fields of their variants are not those of
/// their bodies.
macro_rules! commands {
    ($($(#[$doc:meta])* $name:literal => $variant:ident $({$(
        $(#[$field_doc:meta])* $position:literal $key:literal $field:ident: $type:ty =
            $($read:ident)::+ $(($argument:expr))? $(=> $convert:path)?,
    )*})? -> $reply:ident,)*) => {
        /// A command with its body.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Request {
            $($(#[$doc])* $variant $({ $($(#[$field_doc])* $field: $type,)* })?,)*
            /// Sends a query to the cluster.
            Query(Query),
            /// Runs a handler on many members. Only our agents support this command.
            Run(RunRequest),
            /// Installs, uses, removes or lists keys.
            Key {
                /// The operation.
                operation: KeyOperation,
                /// The key in base64. `List` and `Status` ignore it.
                key: Vec<u8>,
            },
        }

        /// A command that this server supports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum CommandName {
            $($variant,)*
            Query,
            Run,
            Key(KeyOperation),
        }

        impl CommandName {
            /// Parses the name of a command. Names are case-sensitive. Returns `None` if the
            /// command is unknown.
            pub(super) fn parse(name: &[u8]) -> Option<Self> {
                match str::from_utf8(name).ok()? {
                    $($name => Some(Self::$variant),)*
                    "query" => Some(Self::Query),
                    "run" => Some(Self::Run),
                    name => KeyOperation::ALL
                        .into_iter()
                        .find(|operation| operation.command() == name)
                        .map(Self::Key),
                }
            }

            /// Returns `true` if a request with this command has a body.
            pub(super) const fn has_body(self) -> bool {
                match self {
                    $(Self::$variant => {
                        let keys: &[&[u8]] = &[$($($key),*)?];
                        !keys.is_empty()
                    })*
                    Self::Query | Self::Run => true,
                    Self::Key(operation) => !operation.is_question(),
                }
            }

            /// Reads the body for the command. A nil body means that all fields are zero.
            pub(super) fn read_body(self, reader: &mut Reader<'_>) -> Result<Request, ReadError> {
                Ok(match self {
                    $(Self::$variant => {
                        $(
                            $(let mut $field = Default::default();)*
                            read_fields!(reader, $(
                                $position $key => $field = $($read)::+(reader, $($argument)?)?,
                            )*)?;
                        )?
                        Request::$variant $({ $($field),* })?
                    })*
                    Self::Query => Request::Query(Query::read(reader)?),
                    Self::Run => Request::Run(RunRequest::read(reader)?),
                    Self::Key(operation) => {
                        let key = if self.has_body() {
                            reader.only_field(b"Key", text)?
                        } else {
                            Vec::new()
                        };
                        Request::Key { operation, key }
                    }
                })
            }
        }

        impl Request {
            /// Returns the name of the command on the wire.
            pub const fn command(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => $name,)*
                    Self::Query(_) => "query",
                    Self::Run(_) => "run",
                    Self::Key { operation, .. } => operation.command(),
                }
            }

            /// Returns the kind of body in its reply.
            pub(super) const fn reply_kind(&self) -> BodyKind {
                match self {
                    $(Self::$variant { .. } => BodyKind::$reply,)*
                    Self::Query(_) => BodyKind::None,
                    Self::Run(_) => BodyKind::Run,
                    Self::Key { .. } => BodyKind::Keys,
                }
            }

            pub(super) fn write_body(&self, w: &mut Writer) {
                match self {
                    $(Self::$variant $({ $($field),* })? => {
                        $(w.structure()$(.field($key, $($convert)?($field)))*;)?
                    })*
                    Self::Query(query) => query.encode(w),
                    Self::Run(run) => run.encode(w),
                    Self::Key { operation, .. } if operation.is_question() => {}
                    Self::Key { key, .. } => _ = w.structure().field(b"Key", key),
                }
            }
        }
    };
}

commands! {
    /// Opens the connection.
    "handshake" => Handshake {
        /// The client's protocol version.
        0 b"Version" version: i32 = handshake_version,
    } -> None,
    /// Authenticates with a token.
    "auth" => Auth {
        /// The token.
        0 b"AuthKey" key: Vec<u8> = text,
    } -> None,
    /// Sends a user event.
    "event" => Event {
        /// Set if the reply should wait while the event waits for the agent's join. Only our agents
        /// support this field.
        3 b"AwaitJoin" awaits_join: bool = Reader::boolean => omit_false,
        /// Set if receivers may coalesce it.
        2 b"Coalesce" coalesce: bool = Reader::boolean,
        /// Its name.
        0 b"Name" name: Vec<u8> = text,
        /// Its payload.
        1 b"Payload" payload: Option<Vec<u8>> = Reader::blob => blob_or_nil,
    } -> None,
    /// Marks a failed member as left.
    "force-leave" => ForceLeave {
        /// Its name.
        0 b"Node" node: Vec<u8> = text,
        /// Set if the member is also forgotten at once.
        1 b"Prune" prune: bool = Reader::boolean,
    } -> None,
    /// Contacts members to join their cluster.
    "join" => Join {
        /// The addresses to contact.
        0 b"Existing" existing: Vec<Vec<u8>> = Reader::list(text) => nil_if_empty,
        /// Set if past user events are delivered.
        1 b"Replay" replay: bool = Reader::boolean,
    } -> Joined,
    /// Lists all members.
    "members" => Members -> Members,
    /// Lists the members that match. An empty name or status pattern matches all, but tag patterns
    /// always apply.
    "members-filtered" => MembersFiltered {
        /// Set if each member's [`Details`](super::Details) are requested too. The agent then asks the members in this
        /// list for their release. Only our agents support this field.
        4 b"Details" details: Option<Vec<Vec<u8>>> = unless_nil(|names| names.list(text)) => omit_none,
        /// Set if each member's encoding and last failure are requested too. Only our agents support
        /// this field.
        3 b"Encodings" encodings: bool = Reader::boolean => omit_false,
        /// Pattern for the name.
        2 b"Name" name: Vec<u8> = text,
        /// Pattern for the status.
        1 b"Status" status: Vec<u8> = text,
        /// Patterns by tag, in the given order.
        0 b"Tags" tags: Pairs = map(text),
    } -> Members,
    /// Changes tags: deletes first, then sets.
    "tags" => Tags {
        /// Tags to delete.
        1 b"DeleteTags" delete: Vec<Vec<u8>> = Reader::list(text) => nil_if_empty,
        /// Tags to set.
        0 b"Tags" tags: Pairs = map(text),
    } -> None,
    /// Subscribes to events.
    "stream" => Stream {
        /// The filter, as text.
        0 b"Type" kind: Vec<u8> = text,
    } -> None,
    /// Subscribes to log lines.
    "monitor" => Monitor {
        /// The minimum log level.
        0 b"LogLevel" level: Vec<u8> = text,
    } -> None,
    /// Ends a subscription.
    "stop" => Stop {
        /// The number of the request that started it.
        0 b"Stop" seq: u64 = Reader::uint,
    } -> None,
    /// Leaves the cluster and shuts the agent down.
    "leave" => Leave -> None,
    /// Responds to a query.
    "respond" => Respond {
        /// The id of the query on this connection.
        0 b"ID" id: u64 = Reader::uint,
        /// The payload of the response.
        1 b"Payload" payload: Option<Vec<u8>> = Reader::blob => blob_or_nil,
    } -> None,
    /// Requests statistics.
    "stats" => Stats -> Stats,
    /// Requests the network coordinate of a member.
    "get-coordinate" => GetCoordinate {
        /// The member's name.
        0 b"Node" node: Vec<u8> = text,
    } -> Coordinate,
    /// Finds the causes of faults. Only our agents support this command.
    "why" => Why {
        /// The name or IP address of one member; empty for all.
        0 b"Node" node: Vec<u8> = text,
    } -> Why,
    /// Stops a run from starting on any further member.
    "stop-run" => StopRun {
        /// The number of the request that started it.
        0 b"Stop" seq: u64 = Reader::uint,
    } -> None,
    /// Pings members directly. Only our agents support this command.
    "ping" => Ping {
        /// Their names.
        0 b"Nodes" nodes: Vec<Vec<u8>> = Reader::list(text),
    } -> Pinged,
    /// Asks members for their release, and replies when their [`Details`](super::Details) have the results.
    /// Only our agents support this command.
    "find-releases" => FindReleases {
        /// Their names.
        0 b"Nodes" nodes: Vec<Vec<u8>> = Reader::list(text),
    } -> None,
}

/// Declares the bodies of replies. A row has the variant of [`Body`], the function that reads its value,
/// and after `=>` one that converts it for writing. With `in b"Key"`, the value is the only field of a
/// structure.
macro_rules! bodies {
    ($($(#[$doc:meta])* $variant:ident($type:ty) $(in $key:literal)? = $read:expr $(=> $convert:path)?,)*) => {
        /// The body after the header of a reply.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Body {
            /// No body.
            None,
            $($(#[$doc])* $variant($type),)*
        }

        /// The kind of body in a reply.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum BodyKind {
            None,
            $($variant,)*
        }

        impl Body {
            pub(super) fn write(&self, w: &mut Writer) {
                match self {
                    Self::None => {}
                    $(Self::$variant(value) => {
                        $(w.map(1).text($key);)?
                        $($convert)?(value).encode(w);
                    })*
                }
            }
        }

        impl BodyKind {
            pub(super) fn read<'a>(self, reader: &mut Reader<'a>) -> Result<Body, ReadError> {
                match self {
                    Self::None => Ok(Body::None),
                    $(Self::$variant => {
                        let read: Read<'a, $type> = $read;
                        $(let read = |reader: &mut Reader<'a>| reader.only_field($key, read);)?
                        read(reader).map(Body::$variant)
                    })*
                }
            }
        }
    };
}

bodies! {
    /// Number of members contacted.
    Joined(i64) in b"Num" = Reader::int,
    /// Members.
    Members(Vec<Member>) in b"Members" = |members| members.list(Member::read),
    /// Statistics in sections, all as text.
    Stats(Stats) = |sections| map(sections, |section| map(section, text)),
    /// Result of a key operation.
    Keys(KeyReport) = KeyReport::read,
    /// A coordinate, or `None` if it is unknown.
    Coordinate(Option<Coordinate>) = read_coordinate => coordinate_with_flag,
    /// The causes of faults.
    Why(WhyReport) = WhyReport::read,
    /// The members of a run.
    Run(RunSelection) = RunSelection::read,
    /// The names of the members that have answered a ping.
    Pinged(Vec<Vec<u8>>) in b"Answered" = |names| names.list(text),
}

fn read_coordinate(reader: &mut Reader<'_>) -> Result<Option<Coordinate>, ReadError> {
    let (mut coordinate, mut is_known) = (Coordinate::default(), false);
    read_fields!(reader,
        0 b"Coord" => coordinate = Coordinate::read(reader)?,
        1 b"Ok" => is_known = reader.boolean()?,
    )?;
    Ok(is_known.then_some(coordinate))
}

fn coordinate_with_flag(coordinate: &Option<Coordinate>) -> impl Encode {
    WrittenBy(|w| {
        w.structure()
            .field(b"Coord", coordinate.clone().unwrap_or_default())
            .field(b"Ok", coordinate.is_some());
    })
}

impl BodyKind {
    /// Returns `true` if an error reply has this body too, as [`Body::after_error`] writes it. Only
    /// some of upstream's commands do that (rpc.md 6).
    pub(super) const fn follows_error(self) -> bool {
        matches!(self, Self::Joined | Self::Keys | Self::Coordinate)
    }
}

impl Body {
    /// Returns the body of an error reply: all zero, if the command has one (rpc.md 6).
    pub(super) fn after_error(request: &Request) -> Self {
        let lists_keys =
            matches!(request, Request::Key { operation, .. } if operation.is_question());
        match request.reply_kind() {
            BodyKind::Joined => Self::Joined(0),
            BodyKind::Keys => Self::Keys(KeyReport {
                keys: lists_keys.then(Vec::new),
                ..KeyReport::default()
            }),
            BodyKind::Coordinate => Self::Coordinate(None),
            _ => Self::None,
        }
    }
}

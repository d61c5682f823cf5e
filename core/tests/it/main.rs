//! Tests of whole nodes, of the encodings, and of captured vectors, with a folder for each layer.
//!
//! A test that drives a [`Node`] belongs here. As a unit test, it would make the compiler optimise
//! the whole protocol a second time.
//!
//! The test files import the names below with `use crate::*`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::command::{Command, CommandError, KeyRequest, Question, Reply};
use villein_core::config::{Coalesce, Config, Profile, RetryJoin, SnapshotConfig, Wire};
use villein_core::event::{Event, MemberEventKind, QueryKey, Status};
use villein_core::io::{
    Activity, Input, Output, Persist, PersistError, PersistId, RequestId, ResolveError, ResolveId,
    Saved, Stimulus, StreamAction, StreamError, StreamEvent, StreamId, TimerKind,
};
use villein_core::lamport::LamportTime;
use villein_core::limits;
use villein_core::log::{Level, Log};
use villein_core::node::Node;
use villein_core::time::Time;
use villein_core::types::{
    GossipAddr, Incarnation, JoinTarget, Meta, Name, QueryId, SeqNo, Tags, Versions,
};
use villein_core::wire::keyring::{Key, Keyring};
use villein_core::wire::{
    Accused, Ack, Alive, Envelope, Filter, IndirectPing, Intent, Message, NodeState, Ping,
    PushPull, Query, QueryResponse, Relay, ReplyTo, SerfMessage, SerfState, StreamMessage,
    SwimState, UserEvent, WireError,
};
use villein_core::{Contact, Note, Options, Request, Seed};
use villein_testing::{Random, is_thorough, repetitions};

use crate::harness::*;

mod attacks;
mod bounds;
mod formats;
mod harness;
mod node;
mod serf;
mod swim;
mod wire;

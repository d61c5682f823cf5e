//! Tests of whole nodes, of the encodings, and of captured vectors, with a folder for each layer.
//!
//! The test files import the names below with `use crate::tests::*`.

use core::net::SocketAddr;
use core::time::Duration;
use std::borrow::ToOwned;
use std::boxed::Box;
use std::collections::{BTreeMap, BTreeSet};
use std::string::{String, ToString};
use std::vec::Vec;
use std::{format, vec};

use crate::api::command::{Command, CommandError, KeyRequest, Question, Reply};
use crate::api::config::{Coalesce, Config, Profile, RetryJoin, SnapshotConfig, Wire};
use crate::api::deadline::TimerKind;
use crate::api::event::{Event, MemberEventKind, QueryKey, Status};
use crate::api::io::{
    Activity, Input, Output, Persist, PersistError, PersistId, RequestId, ResolveError, ResolveId,
    Saved, Stimulus, StreamAction, StreamError, StreamEvent, StreamId,
};
use crate::api::log::{Level, Log};
use crate::api::open::{Contact, Note, Options, Request};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng, Seed};
use crate::base::time::Time;
use crate::base::types::{
    GossipAddr, Incarnation, JoinTarget, Meta, Name, QueryId, SeqNo, Tags, Versions,
};
use crate::node::Node;
use crate::wire::keyring::{Key, Keyring};
use crate::wire::{
    Accused, Ack, Alive, Envelope, Filter, IndirectPing, Intent, Message, NodeState, Ping,
    PushPull, Query, QueryResponse, Relay, ReplyTo, SerfMessage, SerfState, StreamMessage,
    SwimState, UserEvent, WireError,
};
use harness::*;

mod attacks;
mod base;
mod bounds;
mod formats;
mod harness;
mod node;
mod serf;
mod swim;
mod wire;

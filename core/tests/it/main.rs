//! Tests of whole nodes, of the encodings, and of captured vectors, with a folder for each layer.
//!
//! A test that drives a [`Node`] belongs here. As a unit test, it would make the compiler optimise
//! the whole protocol a second time.
//!
//! The test files import the names below with `use crate::*`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::config::DeliveryConfig;
use villein_core::config::{Coalesce, RetryJoin, SnapshotConfig, Versions, Wire};
use villein_core::diagnosis::{OwnEvents, SwimState};
use villein_core::error::{CommandError, WireError};
use villein_core::internal::Timer;
use villein_core::internal::limits;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::keyring::Keyring;
use villein_core::internal::wire::{
    Accused, Ack, Alive, Envelope, IndirectPing, Intent, Message, NodeState, Ping, PushPull, Query,
    QueryResponse, Relay, ReplyTo, SerfMessage, SerfState, StreamMessage,
};
use villein_core::run::{RunOffer, RunStep};
use villein_core::{
    Activity, Command, Config, Contact, Event, Filter, GossipAddr, Incarnation, Input, JoinTarget,
    Key, KeyRequest, LamportTime, Level, Log, MemberEventKind, Meta, Name, Node, Output, Persist,
    PersistError, PersistId, Profile, QueryId, QueryKey, Question, Reply, Report, RequestId,
    ResolveError, ResolveId, Saved, Seed, Status, Stimulus, StreamAction, StreamError, StreamEvent,
    StreamId, Tags, Time, UserEvent,
};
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

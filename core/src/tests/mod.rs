//! Tests of whole nodes, of the encodings, and of captured vectors.
//!
//! The test files import the names below with `use super::*`.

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
mod attacks_responses;
mod bounds;
mod bounds_push_pull;
mod bounds_responses;
mod bounds_serf;
mod catch_up;
mod claim;
mod cluster;
mod contact;
mod contract;
mod coordinate;
mod digest;
mod direct;
mod events_queries;
mod forget_after;
mod go_regex;
mod handled;
mod harness;
mod history;
mod inherit;
mod join_ports;
mod junk;
mod key_queries;
mod keyring;
mod keys_conflicts;
mod load;
mod memberlist_junk;
mod memberlist_peers;
mod memberlist_vectors;
mod moves;
mod msgpack;
mod native;
mod on_demand;
mod probe;
mod promises;
mod reach;
mod reconnect;
mod record;
mod relays;
mod releases;
mod replayed;
mod restarts;
mod retries;
mod rollouts;
mod rules_alive;
mod rules_suspect_dead;
mod runs;
mod serf;
mod snapshot;
mod snapshots_seeds;
mod stopping;
mod strangers;
mod tags;
mod transfers;
mod tunnels;
mod upgrade;
mod verdict;
mod why;
mod wire_memberlist;

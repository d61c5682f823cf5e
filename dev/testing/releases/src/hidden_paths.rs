//! The hidden paths of the core that released programs may use. This file only has to compile.

#![expect(unused_imports, reason = "the imports are the test")]

// The documentation of releases has named this module.
use villein_core::limits::{EVENTS_PAUSE_MAX, PING_NODES_MAX, RELEASES_ASKED_MAX};

// Public signatures expose these types, which have no name at the root.
use villein_core::io::TimerKind;
use villein_core::keyring::Keyring;
use villein_core::log::Accusation;
use villein_core::snapshot::{Clock, Notice, NoticeKind, NumberError};
use villein_core::types::{SeqNo, Slot};
use villein_core::wire::memberlist::PacketForm;
use villein_core::wire::{
    Accused, Ack, Alive, Envelope, IndirectPing, Intent, Message, Ping, Query, QueryResponse,
    Relay, RelayedPing, ReplyTo, SerfMessage,
};

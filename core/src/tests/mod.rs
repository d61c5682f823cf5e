//! The larger tests of private parts, with a folder for each layer. Tests of whole nodes are in
//! `core/tests/it/`.
//!
//! The test files import the names below with `use crate::tests::*`.

use core::net::SocketAddr;
use core::time::Duration;
use std::string::{String, ToString};
use std::vec::Vec;
use std::{format, vec};

use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng, Seed};
use crate::base::types::{GossipAddr, Incarnation, Name};

mod base;
mod formats;
pub(crate) mod wire;

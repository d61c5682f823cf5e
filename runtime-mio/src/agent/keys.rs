//! The encryption keys of the cluster.
//!
//! Each operation is a query to all members. If it fails, the error names the members that have not
//! answered, and what the others have said.

use std::collections::BTreeMap;
use std::io;

use villein_core::internal::keyring::decode_base64;
use villein_core::{Command, Key, KeyOutcome, KeyRequest, Reply};

use crate::agent::feed::Pending;
use crate::agent::request::{Error, refusal, request};
use crate::driver::controls::Controls;

/// Makes a key for [`Builder::key`](crate::Builder::key): 32 random bytes in base64.
///
/// # Errors
/// Fails if the system has no random bytes.
pub fn new_key() -> io::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Key::new(&bytes)
        .map(|key| key.to_base64())
        .map_err(io::Error::other)
}

/// Changes the encryption keys of all members. Keys are in base64, as [`new_key`] makes them.
///
/// To replace a key, each step must succeed on all members before the next one:
///
/// ```no_run
/// # fn run(me: villein::Agent, old: &str) -> Result<(), Box<dyn std::error::Error>> {
/// let new = villein::new_key()?;
/// me.keys().install(&new).wait()?;
/// me.keys().use_key(&new).wait()?;
/// me.keys().remove(old).wait()?;
/// # Ok(())
/// # }
/// ```
///
/// A step that fails can be repeated. Members that have failed are not asked. If one comes back
/// after the last step, it needs the new key to join.
///
/// An agent does not store keys. Its next start needs the new one in
/// [`Builder::key`](crate::Builder::key).
#[derive(Debug)]
pub struct Keys<'a>(pub(super) &'a Controls);

/// The keys of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct KeyReport {
    /// Number of members that were asked. All of them have answered.
    pub members: u32,
    /// Number of members that have each key.
    pub keys: BTreeMap<String, u32>,
    /// Number of members that encrypt with each key.
    pub used: BTreeMap<String, u32>,
}

impl Keys<'_> {
    /// Asks all members for their keys.
    pub fn list(&self) -> Pending<KeyReport> {
        self.ask(KeyRequest::List, |outcome| KeyReport {
            members: outcome.nodes,
            keys: outcome.keys,
            used: outcome.primaries,
        })
    }

    /// Gives all members a key that they can decrypt with.
    pub fn install(&self, key: &str) -> Pending<()> {
        self.change(key, KeyRequest::Install)
    }

    /// Makes all members encrypt with an installed key.
    pub fn use_key(&self, key: &str) -> Pending<()> {
        self.change(key, KeyRequest::Use)
    }

    /// Makes all members forget a key.
    pub fn remove(&self, key: &str) -> Pending<()> {
        self.change(key, KeyRequest::Remove)
    }

    fn change(&self, key: &str, wanted: fn(Box<[u8]>) -> KeyRequest) -> Pending<()> {
        match decode_base64(key.as_bytes()) {
            Ok(key) => self.ask(wanted(key.as_slice().into()), drop),
            Err(error) => Pending::done(Err(Error::Refused(format!("invalid key: {error}")))),
        }
    }

    /// Sends a request. The result is an error unless it has succeeded on all members.
    fn ask<T: Send + 'static>(&self, wanted: KeyRequest, read: fn(KeyOutcome) -> T) -> Pending<T> {
        request(self.0, Command::Key(wanted), move |reply| {
            let Reply::Keys(outcome) = reply else {
                return Some(Err(refusal(reply)));
            };
            let Some(mut error) = outcome.error() else {
                return Some(Ok(read(*outcome)));
            };
            for name in &outcome.missing {
                error += &format!("; {name}: no answer");
            }
            for (name, message) in &outcome.messages {
                error += &format!("; {name}: {message}");
            }
            Some(Err(Error::Refused(error)))
        })
    }
}

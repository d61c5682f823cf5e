//! Records *defects*: lookups of a member that must exist but does not.
//!
//! A defect is a bug in the core. Instead of panicking, the node logs the first defect and keeps
//! running. `Node::check` fails from then on, so tests and simulations catch the bug.

use alloc::format;
use alloc::string::{String, ToString};
use core::panic::Location;

use serde::{Deserialize, Serialize};

/// The defects since the node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Defects {
    /// The source location of the first defect.
    first: Option<String>,
    /// Number of inputs with a defect.
    count: u64,
    #[serde(skip)]
    current: Current,
}

/// The source location of the current input's first defect. The lock provides interior mutability,
/// because lookups only have a shared reference.
#[derive(Debug, Default)]
struct Current(spin::Mutex<Option<&'static Location<'static>>>);

impl Clone for Current {
    fn clone(&self) -> Self {
        Self(spin::Mutex::new(*self.0.lock()))
    }
}

impl Defects {
    /// Returns `found`, and records the caller as a defect if it is `None`.
    #[track_caller]
    pub(crate) fn expect<T>(&self, found: Option<T>) -> Option<T> {
        if found.is_none() {
            let location = Location::caller();
            self.current.0.lock().get_or_insert(location);
        }
        found
    }

    /// Counts the current input's defect, if any. If it is the node's first defect, returns its
    /// location for the log.
    pub(crate) fn end_input(&mut self) -> Option<String> {
        let location = self.current.0.get_mut().take()?;
        self.count += 1;
        let first = self.first.get_or_insert_with(|| location.to_string());
        if self.count > 1 {
            return None;
        }
        Some(first.clone())
    }

    /// Fails if there has been a defect.
    pub(crate) fn check(&self) -> Result<(), String> {
        match &self.first {
            Some(location) => Err(format!(
                "a member was missing at {location} (inputs with a defect: {})",
                self.count
            )),
            None => Ok(()),
        }
    }
}

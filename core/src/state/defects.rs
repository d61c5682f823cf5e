//! Lookups that failed although they cannot. A node goes on, but tests and simulations fail.

use alloc::format;
use alloc::string::{String, ToString};
use core::panic::Location;

use serde::{Deserialize, Serialize};

/// The defects that a node has met.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Defects {
    /// The place in the code of the first one.
    first: Option<String>,
    /// Number of inputs with a defect.
    count: u64,
    #[serde(skip)]
    current: Current,
}

/// The place of a defect during the current input. The lock lets a shared reference set it.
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
            let place = Location::caller();
            self.current.0.lock().get_or_insert(place);
        }
        found
    }

    /// Ends an input. Returns the place of its defect if that is the first one, for the log.
    pub(crate) fn end_input(&mut self) -> Option<String> {
        let place = self.current.0.get_mut().take()?;
        self.count += 1;
        let first = self.first.get_or_insert_with(|| place.to_string());
        (self.count == 1).then(|| first.clone())
    }

    /// Fails if there has been a defect.
    pub(crate) fn check(&self) -> Result<(), String> {
        match &self.first {
            Some(place) => Err(format!(
                "a member was missing at {place} (inputs with a defect: {})",
                self.count
            )),
            None => Ok(()),
        }
    }
}

//! Counts how often each kind of fault has really happened in a run. Reports show the counts, and
//! warn about a fault that the scenario asks for but that never happened, such as 1 % loss in a
//! very short run.

use serde_json::{Value, json};
use villein_core::Time;

use crate::units::join;

/// Returns how often a fault happened.
pub type Counter = fn(&Faults) -> u64;

/// A fault that a scenario asks for. A run warns if it never happens.
#[derive(Clone, Copy, Debug)]
pub struct RequestedFault {
    /// The key or the verb that asks for it.
    pub name: &'static str,
    /// Its counter.
    pub count: Counter,
    /// `true` for the filters of `block`.
    pub is_filter: bool,
}

impl RequestedFault {
    /// Returns a fault that is not a filter.
    pub(crate) const fn new(name: &'static str, count: Counter) -> Self {
        Self {
            name,
            count,
            is_filter: false,
        }
    }
}

/// Declares the counters once. The report uses the field names.
macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Number of times that each fault happened.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Faults {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Faults {
            /// Returns names and counts in the order of the report.
            pub const fn list(&self) -> [(&'static str, u64); [$(stringify!($name)),*].len()] {
                [$((stringify!($name), self.$name)),*]
            }

            /// Adds the counts of another run.
            pub const fn add(&mut self, other: &Self) {
                $(self.$name = self.$name.saturating_add(other.$name);)*
            }

            /// Reads the counts from a JSON object. An absent counter is 0.
            pub(crate) fn from_json(object: &Value) -> Self {
                Self { $($name: object[stringify!($name)].as_u64().unwrap_or(0),)* }
            }
        }
    };
}

counters! {
    /// Datagrams sent, for comparison.
    packets,
    /// Datagrams lost on their way.
    lost,
    /// Datagrams delivered twice.
    duplicated,
    /// Datagrams delayed so that later ones can overtake them.
    reordered,
    /// Datagrams held back and released together with others of their link.
    clogged,
    /// Datagrams with flipped bits.
    corrupted,
    /// Truncated datagrams.
    truncated,
    /// Datagrams dropped because they exceeded the MTU of their link.
    oversized,
    /// Datagrams and stream segments dropped because the queue of an uplink was full.
    queue_drops,
    /// Datagrams and stream segments stopped by a cut, including those in flight.
    cut,
    /// Datagrams dropped on links that pass only streams.
    udp_blocked,
    /// Stream segments dropped on links that pass only datagrams.
    tcp_blocked,
    /// Datagrams and connections that a NAT did not let in.
    unmapped,
    /// Datagrams to an address where no process runs.
    undeliverable,
    /// Datagrams dropped because the socket buffer of a frozen process was full.
    overflowed,
    /// Datagrams sent by an attacker.
    forged,
    /// Streams opened, for comparison.
    streams,
    /// Stream segments sent again after a random loss or during a cut.
    resent,
    /// Connections refused.
    refused,
    /// Streams reset.
    resets,
    /// Streams that timed out.
    timeouts,
    /// Processes or hosts that crashed.
    crashes,
    /// Processes that a `stop` step has ended.
    stops,
    /// Processes that started again.
    restarts,
    /// Processes started under another host's name, and so at another address.
    moved,
    /// Processes started under another name than the previous process on their host.
    renamed,
    /// Hosts that switched to their other address.
    address_changes,
    /// Processes that were frozen.
    pauses,
    /// Inputs that waited for a slow processor.
    slow_inputs,
    /// Clocks that were set.
    clock_steps,
    /// Inputs and outputs held back by a closed gate.
    stalled,
    /// Datagrams that could not be sent because the network interface was down.
    unsent,
    /// Records not written because the disk was full.
    unwritten,
    /// Records delayed by a slow disk.
    slow_writes,
    /// Records that had not reached the disk when their process ended.
    lost_writes,
    /// Records partly written because of a loss of power.
    torn_writes,
    /// Name lookups that failed or returned no address.
    unresolved,
    /// Name lookups that returned an address where no process runs.
    misresolved,
    /// Nodes restored from their own checkpoint.
    restores,
}

impl Faults {
    /// Returns the counts as one line of text, without those that are zero.
    pub fn line(&self) -> String {
        let text = |(name, count)| format!("{name} {count}");
        let [totals, faults] = self
            .totals_and_faults()
            .map(|counts| join(counts.into_iter().map(text), ", "));
        let faults = if faults.is_empty() { "none" } else { &faults };
        format!("{faults} (totals: {totals})")
    }

    /// Returns the counts that are not zero: those that are only for comparison, and the faults.
    pub(crate) fn totals_and_faults(&self) -> [Vec<(&'static str, u64)>; 2] {
        let is_total = |(name, _): &(&str, u64)| ["packets", "streams", "restores"].contains(name);
        self.happened().partition(is_total).into()
    }

    /// Returns the names and counts that are not zero.
    pub(crate) fn happened(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.list().into_iter().filter(|(_, count)| *count > 0)
    }

    /// Returns all counts as one JSON object.
    pub fn json(&self, at: Time) -> Value {
        let mut line = json!({ "t_ns": at.as_nanos(), "kind": "faults" });
        for (name, count) in self.list() {
            line[name] = count.into();
        }
        line
    }
}

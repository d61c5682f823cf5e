//! The Serf layer: member status, joins, events, queries, runs and diagnoses.

mod boot_events;
mod catch_up;
mod contact;
mod direct;
mod events_queries;
mod forget_after;
mod handled;
mod history;
mod inherit;
mod join_pings;
mod join_ports;
mod key_queries;
mod keys_conflicts;
mod load;
mod membership;
mod promises;
mod query_expiry;
mod reconnect;
mod releases;
mod restarts;
mod retries;
mod rollouts;
pub(super) mod runs;
mod snapshots_seeds;
mod strangers;
mod transfers;
mod why;

//! The failure detector.

mod claim;
mod digest;
mod on_demand;
mod probe;
mod reach;
mod relays;
mod repair;
mod rules_alive;
mod rules_suspect_dead;
mod slow_exchanges;
mod stopping;
mod tunnels;
mod verdict;

//! Agents on hosts with several interfaces, name servers and other programs.

mod address;
mod balancer;
mod daemons;
mod discovery;
mod folders;
mod interface;
mod names;
mod reachability;
mod seed_commands;
mod srv;

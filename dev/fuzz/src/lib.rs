//! Fuzz targets: functions that accept any bytes and panic if they find a defect.
//!
//! The script `run` gives them to libFuzzer. `corpus/` stores the inputs that
//! reached different code, and the tests of this crate replay them on the stable compiler.

pub mod corpus;
mod files;
mod measure;
mod node;
mod pick;
mod rpc;
pub mod seeds;
mod text;
mod wire;

pub use node::history;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of its corpus.
    pub name: &'static str,
    /// Runs the target. It accepts any bytes.
    pub run: fn(&[u8]),
}

const fn target(name: &'static str, run: fn(&[u8])) -> Target {
    Target { name, run }
}

/// All targets.
pub const TARGETS: [Target; 23] = [
    target("packet", wire::packet),
    target("label", wire::label),
    target("sealed", wire::sealed),
    target("opened", wire::opened),
    target("compound", wire::compound),
    target("lzw", wire::lzw),
    target("native", wire::native),
    target("memberlist", wire::memberlist),
    target("stream", wire::stream),
    target("mdns", wire::mdns),
    target("rpc_session", rpc::session),
    target("rpc_client", rpc::client),
    target("msgpack", rpc::msgpack),
    target("snapshot", files::snapshot),
    target("tags_file", files::tags),
    target("keyring_file", files::keyring),
    target("config_file", files::config),
    target("scenario", files::scenario),
    target("filter", text::filter),
    target("node", node::run),
    target("http", text::http),
    target("checkpoint", files::checkpoint),
    target("recording", files::recording),
];

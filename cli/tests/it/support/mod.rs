//! What the tests share.

pub(crate) mod attacker;
pub(crate) mod events;
pub(crate) mod fake_agent;
pub(crate) mod fake_members;
pub(crate) mod mixed;
pub(crate) mod namespaces;
pub(crate) mod open_files;
pub(crate) mod play;
pub(crate) mod process;
pub(crate) mod runs;
pub(crate) mod scripted;
pub(crate) mod serf;
pub(crate) mod surroundings;

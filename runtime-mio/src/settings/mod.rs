//! The table of an agent's settings and the syntax of their values, for the daemon and for
//! `Builder::setting`.

pub mod duration;
pub mod number;
pub(crate) mod table;

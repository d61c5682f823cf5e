//! An agent's settings, and the only reader of its configuration files. `serf` and `sim tune` use it.

pub mod config_file;
pub mod hints;
pub mod json_file;
mod nearest;
mod values;

pub use crate::settings::table::{Mark, OBJECTS, Setting};
pub use nearest::nearest;
pub use values::{Settings, Slot, tag_pair};

//! Measurements without a verdict: published experiments (`experiment/`), the effects of a
//! configuration (`tune/`), and the speed of the simulator.
//!
//! Safety rules are not checked while measuring. Results that are stored or go into statistics are
//! plain numbers, with their unit in their name.

pub mod experiment;
pub mod speed;
pub mod tune;

//! Measurements without a verdict: published experiments (`experiment/`), the effects of a
//! configuration (`tune/`), the speed of the simulator, and tests against the protocol's theory.
//!
//! Safety rules are not checked while measuring. Results that are stored or go into statistics are
//! plain numbers, with their unit in their name.

pub mod experiment;
pub mod speed;
#[cfg(test)]
mod tests;
pub mod tune;

//! Tests that measure simulated clusters.

mod theory;

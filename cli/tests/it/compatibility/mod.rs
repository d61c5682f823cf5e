//! Comparisons with HashiCorp's Serf and with earlier releases.

mod compared;
mod interop;
mod interop_serf;
mod mixed;
mod mixed_changes;
mod releases;
mod transcripts;
mod upgrade;

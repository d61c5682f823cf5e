//! The snapshot file.

mod snapshot;

//! The basic types.

mod coordinate;

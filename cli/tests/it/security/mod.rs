//! The promises of the threat model.

mod attacks;
mod escapes;
mod floods;
mod large_files;
mod memory;
mod misplaced;
mod rpc_access;

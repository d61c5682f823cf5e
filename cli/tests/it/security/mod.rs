//! The promises of the threat model.

mod attacks;
mod escapes;
mod floods;
mod large_files;
mod memory;
mod rpc_access;

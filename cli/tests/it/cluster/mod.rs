//! Agents together: membership, events, handlers and keys.

mod adoption;
mod contact;
mod events;
mod handler_order;
mod keys;
mod membership;
mod rotation;

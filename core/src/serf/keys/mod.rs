//! Changes of the encryption keys on all members, as by `serf keys` (protocol.md 2.9).
//!
//! | File | Job |
//! |---|---|
//! | `operation.rs` | The asker: who has responded, and with what |
//! | `responder.rs` | Each member: changes or lists its keyring |
//! | `payload.rs` | The encoding of requests and responses |
//!
//! The requests travel as internal queries, which `query/key_queries.rs` sends and receives. The
//! keyring itself is in `wire/`.

pub(super) mod operation;
pub(super) mod payload;
pub(super) mod responder;

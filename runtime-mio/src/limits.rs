//! Limits on what peers and the program can make the driver hold or do at a time. The limits of the
//! protocol are in `villein_core::internal::limits`.
//!
//! Exceeding a limit is always counted or logged. Each limit has a test at its value and one above
//! it.

use std::time::Duration;

use villein_core::internal::limits::{PERSISTS_MAX, STREAMS_BYTES_MAX};

// The loop.

/// Network inputs per turn, after which the due timers fire.
pub(crate) const INPUTS_PER_TURN: usize = 64;
/// Bytes read from streams per turn. The rest of the turn reads only datagrams, so that clients and
/// timers do not wait.
pub(crate) const STREAM_BYTES_PER_TURN: usize = 1 << 20;
/// Time for the streams of one turn. The rest of the turn reads only datagrams. One push/pull of a large
/// cluster takes longer, so a burst of them delays an ack by one at most.
pub(crate) const STREAM_TIME_PER_TURN: Duration = Duration::from_millis(5);
/// Readiness events taken from the system per poll.
pub(crate) const EVENTS_PER_TURN: usize = 64;
/// Queued control messages from other threads.
pub(crate) const CONTROLS_MAX: usize = 1_024;
/// Events of one kind (user events, queries, all others) that wait for one reader of the program.
/// Further ones are only counted until it has read these. Small user events have more room.
pub(crate) const EVENTS_UNREAD_MAX: usize = 4_096;

/// Total time that a shutdown waits for the disk, the clients and the readers of the output.
pub(crate) const SHUTDOWN_MAX: Duration = Duration::from_secs(5);
/// Time for the last event handlers before the shutdown.
pub(crate) const HANDLERS_END_MAX: Duration = Duration::from_secs(5);
/// Time for all clients to read their remaining data at shutdown.
pub const CLIENT_GOODBYE_MAX: Duration = Duration::from_millis(500);
/// Part of [`SHUTDOWN_MAX`] for the disk. The rest is reserved for clients and output.
pub(crate) const DISK_END_MAX: Duration = SHUTDOWN_MAX
    .saturating_sub(CLIENT_GOODBYE_MAX)
    .saturating_sub(OUTPUT_END_MAX);

// Gossip.

/// Datagrams queued while the socket is full. Further ones are dropped, as in a congested network.
pub(crate) const DATAGRAMS_QUEUED_MAX: usize = 1_024;
/// Connections accepted per listener and turn.
pub(crate) const ACCEPTED_PER_TURN: usize = 32;
/// Bytes queued for the peers of all streams. `villein_core::internal::limits` has the limit for a
/// single stream.
pub(crate) const STREAMS_QUEUED_BYTES_MAX: usize = STREAMS_BYTES_MAX;
/// Streams that the core has finished but whose data is not completely sent.
pub(crate) const STREAMS_FINISHING_MAX: usize = 128;
/// Addresses read from a name server's answer. The core contacts no more targets than that in one
/// join.
pub(crate) const NAME_ADDRESSES_MAX: usize = villein_core::internal::limits::JOIN_TARGETS_MAX;
/// Pending name lookups: one for each retry-join target, and some for join commands.
pub(crate) const NAMES_WAITING_MAX: usize = villein_core::internal::limits::JOIN_TARGETS_MAX + 64;

// Files and the log.

/// Time for which a line of the snapshot may wait for its sync. With the sync itself, that is a minute.
pub(crate) const SYNC_DELAY_MAX: Duration = Duration::from_secs(59);
/// Maximum time to wait for other agents that write the same keyring or tags file.
pub(crate) const SHARED_FILE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Records waiting for the disk.
pub(crate) const RECORDS_WAITING_MAX: usize = 2 * PERSISTS_MAX;
/// Bytes of records waiting for the disk. The last record may exceed the limit, because a whole
/// snapshot is one record.
pub(crate) const RECORDS_WAITING_BYTES_MAX: usize = 32 << 20;
/// Bytes appended to the snapshot in one write. The last record may exceed the limit.
pub(crate) const APPENDED_BYTES_MAX: usize = 1 << 20;
/// Bytes of a recording waiting for the disk. Checkpoints are not counted, because each is followed
/// by at least as many bytes of inputs.
#[cfg(feature = "record")]
pub(crate) const RECORDING_WAITING_BYTES_MAX: usize = 8 << 20;
/// Log lines kept in memory (rpc.md 6.3).
pub const LOG_LINES_MAX: usize = 512;
/// Maximum delay of log lines that exceed the rate limit.
pub(crate) const LOG_WAIT_MAX: Duration = Duration::from_secs(1);
/// Log lines per minute about changes of one member. Above that, each kind of change is limited to
/// one line per second. A member that fails and returns every 10 seconds causes half as many lines.
pub(crate) const MEMBER_LINES_PER_MINUTE_MAX: u8 = 60;
/// Bytes of one log line. Most lines have a few hundred bytes at most, but some list many addresses
/// or contain text from a client or script.
pub const LOG_LINE_BYTES_MAX: usize = 32 << 10;
/// Bytes of log lines kept in memory.
pub(crate) const LOG_BYTES_MAX: usize = 512 << 10;
/// Bytes of log output held back during start-up.
pub(crate) const LOG_GATED_BYTES_MAX: usize = 256 << 10;
/// Bytes of output waiting for a slow reader; a single longer text is allowed. The log and the
/// SIGUSR1 measurements each have this limit.
pub const OUTPUT_BYTES_MAX: usize = 512 << 10;
/// Texts of output waiting for a slow reader. Most of them are one line.
pub(crate) const OUTPUT_TEXTS_MAX: usize = 4_096;
/// Time for a reader to take the last output at shutdown.
pub const OUTPUT_END_MAX: Duration = Duration::from_secs(1);

// Multicast DNS.

/// Questions allowed and records read per message. A typical response has four records.
pub(crate) const MDNS_ENTRIES_MAX: usize = 64;

// Files that are read whole. The error for a larger one names its limit.

/// One configuration file.
pub const CONFIG_FILE_BYTES_MAX: usize = 4 << 20;
/// A file with tags or keys, or a device in place of a snapshot.
pub const SMALL_FILE_BYTES_MAX: usize = 1 << 20;
/// A file such as /etc/hosts, which may be a long blocklist.
pub(crate) const SYSTEM_FILE_BYTES_MAX: usize = 64 << 20;
/// One segment of a recording.
pub const SEGMENT_BYTES_MAX: usize = 2 << 30;

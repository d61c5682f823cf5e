//! Limits of this driver on what peers, clients and scripts can make it hold or do at a time. The
//! limits of the protocol are in `villein_core::limits`, those of an RPC session in
//! `villein_core::rpc`.
//!
//! Exceeding a limit is always counted or logged. Each limit has a test at its value and one above
//! it.

use std::time::Duration;

use villein_core::limits::{PERSISTS_MAX, STREAMS_BYTES_MAX};

// The loop.

/// Network inputs per turn (ARCHITECTURE.md: the contract, 2).
pub(crate) const INPUTS_PER_TURN: usize = 64;
/// Bytes read from streams per turn. The rest of the turn reads only datagrams, so that clients and
/// timers do not wait.
pub(crate) const STREAM_BYTES_PER_TURN: usize = 1 << 20;
/// Readiness events taken from the system per turn.
pub(crate) const EVENTS_PER_TURN: usize = 64;
/// Queued control messages from other threads.
pub(crate) const CONTROLS_MAX: usize = 1_024;
/// Events that wait for one reader of the program. After that, events are only counted until it has
/// read the others.
pub(crate) const EVENTS_UNREAD_MAX: usize = 4_096;

/// Total time that a shutdown waits for the disk, the clients and the readers of the output.
pub(crate) const SHUTDOWN_MAX: Duration = Duration::from_secs(5);
/// Time for the last event handlers before the shutdown. Container runtimes kill an agent after 10
/// seconds.
pub(crate) const HANDLERS_END_MAX: Duration = Duration::from_secs(5);
/// Part of [`SHUTDOWN_MAX`] for the disk. The rest is reserved for clients and output.
pub(crate) const DISK_END_MAX: Duration = SHUTDOWN_MAX
    .saturating_sub(CLIENT_GOODBYE_MAX)
    .saturating_sub(OUTPUT_END_MAX);

// Gossip.

/// Datagrams queued while the socket is full. Further ones are dropped, as in a congested network.
pub(crate) const DATAGRAMS_QUEUED_MAX: usize = 1_024;
/// Connections accepted per listener and turn.
pub(crate) const ACCEPTED_PER_TURN: usize = 32;
/// Bytes queued for the peers of all streams. `villein_core::limits` has the limit for a single
/// stream.
pub(crate) const STREAMS_QUEUED_BYTES_MAX: usize = STREAMS_BYTES_MAX;
/// Streams that the core has finished but whose data is not completely sent.
pub(crate) const STREAMS_FINISHING_MAX: usize = 128;
/// Addresses read from a name server's answer. The core contacts no more targets than that in one
/// join.
pub(crate) const NAME_ADDRESSES_MAX: usize = villein_core::limits::JOIN_TARGETS_MAX;
/// Pending name lookups.
pub(crate) const NAMES_WAITING_MAX: usize = 64;

// RPC clients.

/// Connected clients. Upstream has no limit (rpc.md 1).
pub(crate) const CLIENTS_MAX: usize = 1_024;
/// File descriptors reserved for gossip, files and scripts if the process may open only a few.
pub(crate) const DESCRIPTORS_KEPT: u64 = 256;
/// Bytes read from one client per turn, so that other clients and timers do not wait.
pub(crate) const CLIENT_READ_BYTES: usize = 4 << 10;
/// Total bytes of incomplete requests. A typical request has a few hundred bytes, the longest join
/// 64 KiB.
pub(crate) const CLIENT_REQUESTS_BYTES_MAX: usize = 2 << 20;
/// Disconnected clients whose missed events have not been logged yet.
pub(crate) const CLIENTS_GONE_MAX: usize = CLIENTS_MAX;
/// Bytes queued for all clients together; a single longer reply is allowed. Above the limit, the
/// client with the most queued data loses records or is closed. The session limits each single
/// client.
pub(crate) const CLIENTS_OWED_BYTES_MAX: usize = 64 << 20;
/// Bytes queued for one client above which the fetching of large query responses pauses.
pub(crate) const CLIENT_BEHIND_BYTES: usize = 256 << 10;
/// Time for a client to complete the handshake and authenticate. After that it may stay idle for
/// ever, as with upstream.
pub(crate) const CLIENT_GREETING_MAX: Duration = Duration::from_secs(10);
/// Bytes that a client may send before it has authenticated. A handshake and a token need less than
/// 100 bytes.
pub(crate) const CLIENT_GREETING_BYTES_MAX: usize = 16 << 10;
/// Time after which a client that reads none of its queued data is closed. A pager at a terminal
/// may pause for minutes.
pub(crate) const CLIENT_STALL_MAX: Duration = Duration::from_secs(300);
/// Time for a client that is being closed to read its remaining data.
pub(crate) const CLIENT_CLOSE_MAX: Duration = Duration::from_secs(10);
/// Time for all clients to read their remaining data at shutdown.
pub(crate) const CLIENT_GOODBYE_MAX: Duration = Duration::from_millis(500);
/// Requests of one client per turn.
pub(crate) const CLIENT_ACTIONS_PER_TURN: usize = 32;
/// Compiled size of all patterns of one request, in bytes. An ordinary pattern takes about a
/// five-hundredth of it.
pub(crate) const REQUEST_PROGRAM_BYTES_MAX: usize = 2 << 20;
/// Compiled size of patterns per turn, in bytes. Above it, requests with patterns wait for the next
/// turn. The last request of a turn may exceed it.
pub(crate) const PROGRAM_BYTES_PER_TURN: usize = 1 << 20;
/// Time for matching members against patterns per turn. The time used is also charged to
/// [`PROGRAM_BYTES_PER_TURN`], in proportion.
pub(crate) const SEARCH_PER_TURN: Duration = Duration::from_millis(2);
/// Total matching time of one request. Ordinary patterns take milliseconds for 10,000 members.
pub(crate) const SEARCH_MAX: Duration = Duration::from_secs(10);
/// Requests with patterns in progress at the same time. Each one keeps a list of all members.
pub(crate) const SEARCHES_MAX: usize = 8;

// Event handlers.

/// Maximum number of events handled at the same time. Each one needs a process, a thread and two
/// pipes.
pub const HANDLER_CONCURRENCY_MAX: usize = 64;
/// Events waiting for their scripts. Upstream has the same limit (cli.md 4.4).
pub(crate) const EVENTS_WAITING_MAX: usize = 1_024;
/// Names of waiting events in one log line at shutdown.
pub(crate) const EVENTS_NAMED_PER_LINE: usize = 128;
/// Total bytes of the events waiting for their scripts.
pub(crate) const EVENTS_WAITING_BYTES_MAX: usize = 16 << 20;
/// Bytes kept from the end of a script's output (cli.md 4.4). For a query, a higher
/// `query_response_size_limit` raises it.
pub(crate) const SCRIPT_OUTPUT_BYTES_MAX: usize = 8_192;
/// Reads from all scripts per turn, but at least one per script. A script that writes constantly
/// must not delay the rest.
pub(crate) const SCRIPT_READS_PER_TURN: usize = 16;
/// Time after the end of a script during which the output of its other processes still counts. The
/// next handler waits for it, but only if such a process has the output open. Also the pause after
/// which later output counts as complete.
pub(crate) const LATE_OUTPUT_MAX: Duration = Duration::from_millis(200);
/// Outputs that background processes of ended scripts keep open. Above the limit, the oldest one is
/// closed.
pub(crate) const OUTPUTS_LEFT_OPEN_MAX: usize = 64;

// Files and the log.

/// Records waiting for the disk.
pub(crate) const RECORDS_WAITING_MAX: usize = 2 * PERSISTS_MAX;
/// Bytes of records waiting for the disk. The last record may exceed the limit, because a whole
/// snapshot is one record.
pub(crate) const RECORDS_WAITING_BYTES_MAX: usize = 32 << 20;
/// Bytes appended to the snapshot in one write. The last record may exceed the limit.
pub(crate) const APPENDED_BYTES_MAX: usize = 1 << 20;
/// Bytes of a recording waiting for the disk. Checkpoints are not counted, because each is followed
/// by at least as many bytes of inputs.
pub(crate) const RECORDING_WAITING_BYTES_MAX: usize = 8 << 20;
/// Log lines kept in memory (rpc.md 6.3).
pub(crate) const LOG_LINES_MAX: usize = 512;
/// Maximum delay of log lines that exceed the rate limit.
pub(crate) const LOG_WAIT_MAX: Duration = Duration::from_secs(1);
/// Log lines per minute about changes of one member. Above that, each kind of change is limited to
/// one line per second. A member that fails and returns every 10 seconds causes half as many lines.
pub(crate) const MEMBER_LINES_PER_MINUTE_MAX: u8 = 60;
/// Bytes of one log line. Most lines have a few hundred bytes at most, but some list many addresses
/// or contain text from a client or script.
pub(crate) const LOG_LINE_BYTES_MAX: usize = 32 << 10;
/// Bytes of log lines kept in memory.
pub(crate) const LOG_BYTES_MAX: usize = 512 << 10;
/// Bytes of log output held back during start-up.
pub(crate) const LOG_GATED_BYTES_MAX: usize = 256 << 10;
/// Bytes of output waiting for a slow reader; a single longer text is allowed. The log and the
/// SIGUSR1 measurements each have this limit.
pub(crate) const OUTPUT_BYTES_MAX: usize = 512 << 10;
/// Texts of output waiting for a slow reader. Most of them are one line.
pub(crate) const OUTPUT_TEXTS_MAX: usize = 4_096;
/// Time for a reader to take the last output at shutdown.
pub(crate) const OUTPUT_END_MAX: Duration = Duration::from_secs(1);

// Measurements.

/// Metric names per interval. Anybody can invent event names, which are part of them.
pub(crate) const METRIC_NAMES_MAX: usize = 1_024;
/// Bytes of one metric name. Longer names are truncated.
pub(crate) const METRIC_NAME_BYTES_MAX: usize = 256;
/// Finished metric intervals kept in memory.
pub(crate) const METRIC_INTERVALS_MAX: usize = 6;
/// Bytes waiting to be passed to the metric sinks. The last line may exceed the limit; further
/// lines are dropped.
pub(crate) const METRIC_PENDING_BYTES_MAX: usize = 256 << 10;
/// Batches waiting for a sink's thread. Further ones are dropped, as upstream does.
pub(crate) const METRIC_BATCHES_MAX: usize = 16;
/// Bytes of a statsd packet. A longer line is sent in a packet of its own.
pub(crate) const METRIC_PACKET_BYTES_MAX: usize = 1_400;

// The HTTP server for monitoring.

/// Connected clients. Above the limit, the oldest one is closed.
pub(crate) const HTTP_CLIENTS_MAX: usize = 64;
/// Bytes of a request's header. Prometheus sends a few hundred.
pub(crate) const HTTP_REQUEST_BYTES_MAX: usize = 8 << 10;
/// Bytes that a client may send after that, such as the body of a request. They are dropped.
pub(crate) const HTTP_BODY_BYTES_MAX: usize = 1 << 20;
/// Time for a client to send its request and to read the response.
pub(crate) const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

// Multicast DNS.

/// Addresses of discovered agents that are remembered.
pub(crate) const MDNS_HOSTS_MAX: usize = 4_096;
/// Discovered agents waiting to be joined. Those that find no place are found again by the next
/// query.
pub(crate) const MDNS_JOINS_WAITING_MAX: usize = 256;
/// Agents per join. An unreachable agent takes 10 seconds, and an operator's join can run between
/// two of these joins.
pub(crate) const MDNS_JOIN_TARGETS_MAX: usize = 2;
/// Results of the mDNS thread that the loop has not taken yet.
pub(crate) const MDNS_WAITING_MAX: usize = 16;
/// Messages read from one socket per turn.
pub(crate) const MDNS_MESSAGES_PER_TURN: usize = 64;
/// Queries that are answered per second.
pub(crate) const MDNS_ANSWERS_PER_SECOND: u32 = 64;
/// Largest message that is read, in bytes (RFC 6762, 17).
pub(crate) const MDNS_MESSAGE_BYTES_MAX: usize = 9_000;
/// Questions allowed and records read per message. A typical response has four records.
pub(crate) const MDNS_ENTRIES_MAX: usize = 64;
/// Network interfaces used. A host with more of them has hundreds of virtual ones.
pub(crate) const MDNS_LINKS_MAX: usize = 32;

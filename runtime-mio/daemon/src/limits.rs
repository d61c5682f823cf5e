//! The limits of the daemon's parts.

use std::time::Duration;

use villein_core::internal::limits::{EVENT_OVERHEAD_BYTES, EVENTS_KEPT_BYTES_MAX};

// The process.

/// Time from a signal to the exit, unless the operator allows more. Container runtimes kill an agent
/// after 10 seconds.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Time that a reload waits to learn whether the next start would fail.
pub(crate) const START_CHECK_MAX: Duration = Duration::from_secs(2);
/// File descriptors that RPC clients must leave for gossip, files and scripts (`rpc/bounds.rs`).
pub(crate) const DESCRIPTORS_KEPT: u64 = 256;

// RPC clients.

/// Connected clients. Upstream has no limit (rpc.md 1).
pub(crate) const CLIENTS_MAX: usize = 1_024;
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
pub(crate) const CLIENTS_BACKLOG_BYTES_MAX: usize = 64 << 20;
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
pub(crate) const HANDLER_CONCURRENCY_MAX: usize = 64;

/// Time for which a handler that was adopted from the previous agent, and has no timeout, counts
/// towards the concurrency limit. Restarting the agent is the only way to get past a handler that
/// hangs, so the wait must end.
pub(crate) const ADOPTED_WAIT_MAX: Duration = Duration::from_secs(60);

/// Runs that are recorded for the next agent. Those that are running are kept even beyond that.
pub(crate) const RUNS_RECORDED_MAX: usize = 16;

/// Bytes read from the handlers' state file (`handlers/state_file.rs`). A valid one is far shorter.
pub(crate) const HANDLER_STATE_BYTES_MAX: u64 = 1 << 20;

/// Member events, queries and runs waiting for their scripts. Upstream has this limit for all events
/// together (cli.md 4.4), so a queue with more counts as long.
pub const EVENTS_WAITING_MAX: usize = 1_024;

/// User events waiting for their scripts: the largest number of past user events that fits into a
/// member's store of them.
pub(crate) const USER_EVENTS_WAITING_MAX: usize = EVENTS_KEPT_BYTES_MAX / EVENT_OVERHEAD_BYTES;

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

/// Outputs that background processes of ended scripts keep open. Above the limit, another process
/// takes the oldest one.
pub(crate) const OUTPUTS_LEFT_OPEN_MAX: usize = 64;

// Metrics.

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
/// Discovered agents waiting to be joined. Those that do not fit are found again by the next query.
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
/// Network interfaces used. A host with more of them has hundreds of virtual ones.
pub(crate) const MDNS_LINKS_MAX: usize = 32;

/// Time for a command in `retry_join`.
pub(crate) const SEED_COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes of its output.
pub(crate) const SEED_OUTPUT_BYTES_MAX: usize = 64 << 10;
/// Bytes from the end of its standard error that are logged.
pub(crate) const SEED_ERROR_BYTES_MAX: usize = 256;

/// Time between two attempts to start a handler while the host lacks the resources.
pub(crate) const HANDLER_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which one shortage may keep events waiting in that way.
pub(crate) const HANDLER_RETRIES_FOR: Duration = Duration::from_secs(60);

/// The delay of a query's last record. HashiCorp's `serf query` drops the acks and responses that it has not printed
/// when that record arrives, because its own agents send it only at the timeout.
pub(crate) const QUERY_DONE_DELAY: Duration = Duration::from_millis(50);

/// The size of the file with exit codes. It is emptied at half of this, which is after about 1,700 runs.
pub(crate) const EXIT_CODES_BYTES_MAX: u64 = 64 << 10;

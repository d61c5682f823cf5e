//! The table of an agent's flags and configuration keys.
//!
//! A row has the form `key: Type = default, "-flag=placeholder" [marks] => tunable as Parsed: parser;`,
//! of which only the key and the type are required. The types are those of `Slot` in `values.rs`.
//! Zero and empty text mean "not set", so they never replace a default. In files, `mdns_x` is the
//! key `x` of the object `mdns`.
//!
//! `as Parsed: parser` names the function in `parse.rs` that checks the value, and the type of its
//! field in `CheckedSettings`. For a number or a time with limits, write `as usize: within(1..=64)` or
//! `as Duration: at_least(LIMIT)`. Without a parser, the field has the value as it is.
//!
//! `=> tunable` links the setting to a *tunable*: a protocol parameter in the table in
//! `core/src/api/settings/protocol.rs`, which has the default, the range and the usual help.
//! Setting a `Switch` inverts the tunable's default, so `disable_coordinates` turns `coordinates`
//! off. Keys of the object `gossip` need no row here.

use villein_core::internal::limits;
use villein_core::internal::settings::{Range, Tunable, Value};
use villein_core::internal::time::nanos;
use villein_core::{Config, Profile};

/// Declares a [`Setting`] for each row, and the macro `with_agent_settings`.
macro_rules! settings {
    ($(
        $(#[doc = $help:literal])?
        $key:ident: $kind:ident $(= $default:literal)? $(, $flag:literal)?
        $([$($mark:ident),+])? $(=> $tunable:ident)?
        $(as $parsed:ty: $parser:ident $(($argument:expr))?)?;
    )*) => {
        const ROWS: &[Setting] = &[$(Setting {
            key: stringify!($key),
            flag: concat!($($flag)?),
            help: concat!($($help)?).trim_ascii(),
            default: concat!($($default)?),
            marks: &[$($(Mark::$mark),+)?],
            tunable: stringify!($($tunable)?),
        }),*];

        /// Calls a macro with `key: Type (Parsed: parser)` of each row, so that it can declare fields.
        macro_rules! with_agent_settings {
            ($declare:ident) => { $declare! { $($key: $kind ($($parsed: $parser($($argument)?))?)),* } };
        }
    };
}

settings! {
    /// Name of this node, unique in its cluster (default host name)
    node_name: Bytes, "-node=name";
    /// Tag of this node, as KEY=VALUE
    tags: Tags, "-tag=key=value" [Reloaded];
    /// File that keeps the tags across restarts; cannot be combined with -tag
    tags_file: File, "-tags-file=path";
    /// Deprecated: same as -tag role=VALUE
    role: Bytes, "-role=value" [Reloaded];

    /// Gossip address; the port is 7946 if none is given
    bind: Text = "0.0.0.0", "-bind=addr";
    /// Network interface to listen on for gossip and mDNS
    interface: Text, "-iface=name";
    /// Address to advertise to other members (default: the bind address, or a private address of this host)
    advertise: Text, "-advertise=addr";
    /// Cluster label; agents with different labels ignore each other
    label: Bytes, "-label=name" [Own] as Box<[u8]>: label;
    /// Timing for the type of network: lan, wan or local
    profile: Text = "lan", "-profile=name" as Profile: profile;
    /// Serf protocol version, 2 to 5
    protocol: Positive = 5, "-protocol=n" as u8: protocol;
    /// Gossip encoding: auto, native or memberlist
    wire: Text = "auto", "-wire=name" [Own] as Wire: wire;
    /// Gossip compression
    enable_compression: Toggle = true, "-disable-compression" [IgnoredBySerf];
    /// Disable network coordinates, which estimate round-trip times
    disable_coordinates: Switch [IgnoredBySerf] => coordinates;

    /// Address of an agent to join; the start fails if none responds
    start_join: List, "-join=addr" as Vec<JoinTarget>: targets;
    /// Address of an agent to join in the background, with retries; also dnssrv+NAME or exec=COMMAND
    retry_join: List, "-retry-join=addr" as Vec<JoinTarget>: targets;
    /// Maximum number of retries for -retry-join (default no limit)
    retry_max_attempts: Integer, "-retry-max=n";
    /// Receive user events from before the join
    replay_on_join: Switch, "-replay";
    /// mDNS cluster name; agents with the same name join each other
    discover: Text, "-discover=name";
    /// Network interface for mDNS (default that of -iface)
    mdns_interface: Text, "-mdns-iface=name" [Own];
    /// Disable mDNS over IPv4
    mdns_disable_ipv4: Switch, "-mdns-disable-ipv4" [Own];
    /// Disable mDNS over IPv6
    mdns_disable_ipv6: Switch, "-mdns-disable-ipv6" [Own];
    /// File that keeps the known members, to rejoin them after a restart
    snapshot_path: File, "-snapshot=path";
    /// Rejoin the members in the snapshot even after a leave
    rejoin_after_leave: Switch, "-rejoin";

    /// Gossip encryption key: 16, 24 or 32 bytes in base64
    encrypt_key: Text, "-encrypt=key" [Secret] as Option<Vec<u8>>: encrypt_key;
    /// File that keeps the encryption keys across restarts; cannot be combined with -encrypt
    keyring_file: File, "-keyring-file=path";
    /// Refuse key changes and key lists that other members request
    disable_key_queries: Switch, "-disable-key-queries" [Own] => key_queries;
    /// Address for RPC clients: HOST:PORT, unix:PATH or off
    rpc_addr: Text = "127.0.0.1:7373", "-rpc-addr=addr";
    /// Token that RPC clients must send
    rpc_auth: Text [Secret];
    /// File with the token that RPC clients must send
    rpc_auth_file: Text [Own];

    /// Script to run on events, as [FILTER=]SCRIPT
    event_handlers: List, "-event-handler=script" [Reloaded] as Vec<EventScript>: handlers;
    /// Number of events to handle at the same time, 1 to 64
    event_handler_concurrency: Integer = 1 [Reloaded, Own] as usize: within(1..=limits::HANDLER_CONCURRENCY_MAX);
    /// Number of runs to handle at the same time in a separate queue, up to 64. With 0, runs share the queue of events
    run_concurrency: Integer [Reloaded, Own] as usize: within(0..=limits::HANDLER_CONCURRENCY_MAX);
    /// Leave the cluster on SIGTERM
    leave_on_terminate: Switch [Reloaded];
    /// Stop without leaving the cluster on SIGINT
    skip_leave_on_interrupt: Switch [Reloaded];

    // If several durations of a file are invalid, the error names the first in this order, as in upstream.
    reconnect_interval: Duration [NeverOff] => reconnect_interval;
    reconnect_timeout: Duration => reconnect_timeout;
    tombstone_timeout: Duration => tombstone_timeout;
    /// Time between attempts of -retry-join; a target that comes up is usually found sooner
    retry_interval: Duration = "30s", "-retry-interval=duration" [AtLeastASecond] as Duration: at_least(Duration::ZERO);
    broadcast_timeout: Duration, "-broadcast-timeout=duration" [AtLeastASecond] => broadcast_timeout;
    /// Maximum running time of an event handler (default no limit)
    event_handler_timeout: Duration [Reloaded, Own] as Option<Duration>: timeout;
    /// Maximum time from a signal to the exit, at least 8s. Use 40s to let pending events drain
    stop_timeout: Duration = "8s", "-stop-timeout=duration" [Own] as Duration: at_least(limits::STOP_TIMEOUT);
    /// A killed process is reported after this time plus one probe interval; negative: after the suspicion timeout
    refused_grace: Duration [Own] => refused_grace;

    /// Maximum size of a user event in bytes. Events above about 1,100 bytes travel over TCP
    user_event_size_limit: Integer [Capped] => user_event_bytes as i64: event_size;
    /// Maximum size of an encoded query in bytes. Queries above about 1,100 bytes travel over TCP
    query_size_limit: Integer => query_bytes;
    /// Maximum size of this agent's responses to queries in bytes, up to 1048576. Responses above about 1,100 bytes travel over TCP
    query_response_size_limit: Integer => query_response_bytes;
    /// Send events and queries only by gossip, not also directly to each member
    disable_direct_send: Switch [Own];
    /// Refuse `serf run` on this member. Queries still start its handlers
    disable_runs: Switch [Own];
    /// Keep running if another member has the same name
    disable_name_resolution: Switch => resolve_conflicts;
    /// Refuse member names with characters other than letters, digits, dots and hyphens
    validate_node_names: Switch [Own, IgnoredBySerf] => validate_names;

    /// No effect; accepted because newer releases of HashiCorp's Serf have the key MsgpackUseNewTimeFormat
    msgpackusenewtimeformat: Switch [Own];

    /// Minimum log level: trace, debug, info, warn or err
    log_level: Text = "INFO", "-log-level=level" [Reloaded] as Level: level;
    /// Log format: text or json
    log_format: Text = "text", "-log-format=name" [Own] as LogFormat: log_format;
    /// Log to syslog as well
    enable_syslog: Switch, "-syslog";
    /// Facility of the messages to syslog
    syslog_facility: Text = "LOCAL0";
    /// Address of the HTTP server for /metrics, /healthz, /readyz and /members (default off)
    metrics_addr: Text, "-metrics-addr=addr" [Own] as String: metrics_addr;
    /// Add a metric for each member to /metrics
    metrics_members: Switch [Own];
    /// Address of a statsite server for metrics (TCP)
    statsite_addr: Text;
    /// Address of a statsd server for metrics (UDP)
    statsd_addr: Text;
    /// Record all inputs in this directory, for sim replay; the recording contains the encryption keys
    record: File, "-record=dir" [Own];
    /// Maximum size of the recording in MiB
    record_limit: Positive = 128, "-record-limit=n" [Own];
}

#[allow(clippy::single_component_path_imports, reason = "it exports the macro")]
pub(super) use with_agent_settings;

/// The objects in configuration files.
pub const OBJECTS: [&str; 2] = ["mdns", "gossip"];

/// A setting of an agent.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Its key, prefixed with the name of its object if it is in one: `mdns_interface`.
    pub key: &'static str,
    /// Its flag with the placeholder for the value; empty if there is none.
    pub flag: &'static str,
    help: &'static str,
    default: &'static str,
    marks: &'static [Mark],
    tunable: &'static str,
}

/// A property of some settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// SIGHUP applies it. For the others the agent must be restarted.
    Reloaded,
    /// Its value must not be shown.
    Secret,
    /// HashiCorp's Serf 0.9.4 refuses files with this key. Most such keys are Villein's own.
    Own,
    /// It has no effect in HashiCorp's Serf (U-75), so a replaced agent may behave differently.
    IgnoredBySerf,
    /// A value above its range is refused, as in HashiCorp's Serf.
    Capped,
    /// A shorter time becomes one second.
    AtLeastASecond,
    /// A negative time becomes one second. HashiCorp's Serf then retries without a pause, which uses
    /// a whole CPU core.
    NeverOff,
}

impl Setting {
    /// Returns the rows of the table, and then the keys of the object `gossip`.
    pub fn all() -> impl Iterator<Item = Self> {
        let gossip = Tunable::all().filter(|tunable| !tunable.key.is_empty());
        ROWS.iter().copied().chain(gossip.map(|tunable| Self {
            key: tunable.key,
            flag: "",
            help: "",
            default: "",
            marks: &[Mark::Own],
            tunable: tunable.name,
        }))
    }

    /// Returns `true` if the setting has this property.
    pub fn is(&self, mark: Mark) -> bool {
        self.marks.contains(&mark)
    }

    /// Returns the setting of the protocol that this one changes.
    pub fn tunable(&self) -> Option<&'static Tunable> {
        Tunable::all().find(|tunable| tunable.name == self.tunable)
    }

    /// Returns the agent's setting for a tunable, if it has one.
    pub fn of_tunable(tunable: &Tunable) -> Option<Self> {
        Self::all().find(|setting| setting.tunable == tunable.name)
    }

    /// Returns `true` if it is a key of the object `gossip`.
    pub fn is_in_gossip(&self) -> bool {
        self.object() == "gossip"
    }

    /// Returns the help text, without a full stop.
    pub fn help(&self) -> &'static str {
        match self.tunable() {
            Some(tunable) if self.help.is_empty() => tunable.help.trim_end_matches('.'),
            _ => self.help,
        }
    }

    /// Returns `true` if the value comes from the profile unless it is set.
    pub fn follows_profile(&self) -> bool {
        self.tunable().is_some_and(|tunable| {
            let [lan, wan, local] = Profile::ALL.map(|profile| tunable.default(profile));
            self.is_in_gossip() || lan != wan || lan != local
        })
    }

    /// Returns the default as a flag would have it. It is empty if there is none, or if the setting
    /// follows the profile.
    pub fn default(&self) -> String {
        match self.tunable().map(Tunable::lan_default) {
            Some(Value::Flag(_)) | None => self.default.into(),
            Some(value) if value.number() == 0 || self.follows_profile() => String::new(),
            Some(value) => value.to_string(),
        }
    }

    /// Clamps an out-of-range number, because HashiCorp's Serf starts with such values. Returns
    /// `None` if the number is in range, or is refused instead: in the object `gossip`, and above
    /// the range of a `Capped` setting.
    pub fn moved_into_range(&self, value: i64) -> Option<i64> {
        let tunable = self.tunable().filter(|_| !self.is_in_gossip())?;
        let Range::Within(min, max) = tunable.range else {
            return None;
        };
        let is_refused = self.is(Mark::Capped) && value > 0;
        let moved = value.clamp(min as i64, max as i64);
        if moved == value || is_refused {
            return None;
        }
        Some(moved)
    }

    /// Returns the nanoseconds that an agent uses instead of a time that is too short, and any other
    /// value as it is.
    pub fn corrected(&self, value: i64) -> i64 {
        const SECOND: i64 = 1_000_000_000;
        let is_short = value != 0 && value < SECOND && self.is(Mark::AtLeastASecond);
        if is_short || value < 0 && self.is(Mark::NeverOff) {
            SECOND
        } else {
            value
        }
    }

    /// Applies a value of a file or flag to the protocol's setting, if there is one. Times are in
    /// nanoseconds, and 0 means "not set".
    pub fn apply(&self, value: i64, config: &mut Config) {
        let Some(tunable) = self.tunable().filter(|_| value != 0) else {
            return;
        };

        // A negative time is the only way to write zero, which switches something off.
        let positive = u64::try_from(value).unwrap_or(0);
        let number = match tunable.lan_default() {
            Value::Flag(default) => u64::from(!default),
            Value::Time(_) if self.is_in_gossip() => positive,
            // HashiCorp's Serf accepts any duration for these keys, so clamp it instead of
            // refusing.
            Value::Time(_) => positive.min(nanos(limits::DURATION_MAX)),
            Value::Number(_) | Value::Unset => {
                let value = self.moved_into_range(value).unwrap_or(value);
                u64::try_from(value).unwrap_or(u64::MAX)
            }
        };
        (tunable.set)(&mut config.swim, &mut config.serf, number);
    }

    /// Returns the one of the [`OBJECTS`] that contains the setting in a file. It is empty for the
    /// top level.
    pub fn object(&self) -> &'static str {
        let contains = |object: &&str| {
            let rest = self.key.strip_prefix(object);
            rest.is_some_and(|rest| rest.starts_with('_'))
        };
        OBJECTS.into_iter().find(contains).unwrap_or_default()
    }

    /// Returns the key inside its object, for example `interface` for `mdns_interface`.
    pub fn name(&self) -> &'static str {
        match self.object() {
            "" => self.key,
            object => &self.key[object.len() + 1..],
        }
    }

    /// Returns the key as documents and messages show it, for example `mdns.interface`.
    pub fn path(&self) -> String {
        match self.object() {
            "" => self.key.into(),
            object => format!("{object}.{}", self.name()),
        }
    }

    /// Returns the flag without its dash and placeholder; empty if there is none.
    pub fn flag_name(&self) -> &'static str {
        self.flag
            .split('=')
            .next()
            .unwrap_or_default()
            .trim_start_matches('-')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_help_and_names_an_existing_tunable() {
        for setting in Setting::all() {
            let key = setting.key;
            let is_flag = |tunable: &Tunable| matches!(tunable.lan_default(), Value::Flag(_));
            assert!(
                !(setting.tunable().is_some_and(is_flag) && setting.follows_profile()),
                "{key}: a switch can only turn a default around that is the same in all profiles"
            );
            assert!(!setting.help().is_empty(), "{key} has no help");
            assert_eq!(
                setting.tunable().is_none(),
                setting.tunable.is_empty(),
                "{key}"
            );
            assert!(
                setting.tunable.is_empty() || setting.default.is_empty(),
                "{key} has its default in protocol.rs"
            );
        }
    }

    #[test]
    fn a_program_changes_the_protocol_like_the_daemon() {
        let new = || {
            Config::new(
                "a".into(),
                "127.0.0.1:1"
                    .parse::<std::net::SocketAddr>()
                    .unwrap()
                    .into(),
                Profile::Lan,
            )
        };
        for setting in Setting::all() {
            let Some(tunable) = setting.tunable() else {
                continue;
            };
            let (text, value) = match (tunable.lan_default(), tunable.range) {
                (Value::Flag(_), _) => ("true".to_owned(), 1),
                (Value::Time(_), _) => ("77s".to_owned(), 77_000_000_000),
                (_, Range::Within(_, max)) => ((max - 1).to_string(), max as i64 - 1),
                _ => ("7".to_owned(), 7),
            };
            let (mut of_daemon, mut of_program) = (new(), new());
            setting.apply(value, &mut of_daemon);
            villein_core::internal::settings::agent_keys::apply(
                &setting.path(),
                &text,
                &mut of_program,
            )
            .expect("the key is in core/src/api/settings/agent_keys.rs");
            assert_eq!(format!("{of_program:?}"), format!("{of_daemon:?}"));
        }
    }

    #[test]
    fn a_program_has_the_other_keys_and_the_shortest_times_of_the_daemon() {
        let accepts = |key: &str, text: &str| {
            let addr = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
            let config = &mut Config::new("a".into(), addr.into(), Profile::Lan);
            villein_core::internal::settings::agent_keys::apply(key, text, config).is_ok()
        };
        for (key, text) in [
            ("retry_interval", "1s"),
            ("disable_direct_send", "true"),
            ("disable_runs", "true"),
        ] {
            assert!(Setting::all().any(|setting| setting.key == key), "{key}");
            assert!(accepts(key, text), "{key}");
        }
        for setting in Setting::all().filter(|setting| accepts(&setting.path(), "1s")) {
            let key = setting.path();
            assert_eq!(
                accepts(&key, "500ms"),
                !setting.is(Mark::AtLeastASecond),
                "{key}"
            );
        }
    }

    #[test]
    fn every_tunable_has_a_sentence_and_a_range_that_fits_its_type() {
        for tunable in Tunable::all() {
            let (name, value) = (tunable.name, tunable.lan_default());
            assert!(
                tunable.help.ends_with('.'),
                "{name}: end the first line with a full stop"
            );
            let is_number = matches!(value, Value::Number(_) | Value::Unset);
            assert_eq!(
                matches!(tunable.range, Range::Within(..)),
                is_number,
                "{name}: `Within` is the range of numbers"
            );
            assert!(
                tunable.key.is_empty() || !matches!(value, Value::Flag(_)),
                "{name}: a flag needs a Switch in this table instead of `in gossip`"
            );
        }
    }
}

//! Checks the configuration before the start and parses its text settings.

use std::net::SocketAddr;
use std::path::Path;

use super::refusal::Refusal;
use super::remedies;
use villein_core::config::{ConfigError, Profile, Wire};
use villein_core::keyring::{Key, decode_base64};
use villein_core::limits::{LABEL_BYTES_MAX, META_BYTES_MAX};
use villein_core::log::Level;
use villein_core::wire::tags;

use villein::internal::driver::options::StartError as DriverError;
use villein::internal::os::address;

use super::Settings;
use super::interfaces::interface_addr;
use super::kept::tags_twice;
use super::token::TokenFile;
use crate::log::LogFormat;
use crate::log::syslog::{SYSLOG_PATHS, Syslog, SyslogError};
use crate::sys;

/// Supported Serf protocol versions.
const PROTOCOLS: std::ops::RangeInclusive<i64> = 2..=5;

/// Upstream's message for an advertise address that consists only of a port.
const NOTHING_TO_ADVERTISE: &str = "Failed to create memberlist: Failed to get final advertise address: \
                                    Failed to parse advertise address \"<nil>\"";

/// Hard limit for the size of a user event in bytes.
const USER_EVENT_SIZE_LIMIT: i64 = villein_core::limits::USER_EVENT_BYTES_MAX as i64;

/// The parsed text settings of a configuration.
#[derive(Debug)]
pub struct StartPlan {
    pub(super) log_level: Level,
    pub(super) log_format: LogFormat,
    /// `true` if the output goes to systemd's journal.
    pub(super) log_to_journal: bool,
    /// Connection to syslog; `None` if it is disabled.
    pub(super) syslog: Option<Syslog>,
    /// Gossip address, with the interface's IP address if one is configured. Port 0 means any free
    /// port.
    pub(super) bind: SocketAddr,
    pub(super) advertise: Option<SocketAddr>,
    /// `None` for no encryption. `check_serf` checks the length.
    pub(super) encrypt_key: Option<Vec<u8>>,
    /// Token for RPC clients; empty for none.
    pub(super) rpc_auth: Vec<u8>,
    /// The timing of the protocol.
    pub profile: Profile,
    pub(super) wire: Wire,
    /// Messages to print at the start.
    pub notices: Vec<String>,
}

/// Parses a log level, ignoring case. The error is a complete message, which is also used for
/// reloads.
pub fn log_level(text: &str) -> Result<Level, String> {
    let name = text.to_uppercase();
    let known = || Level::ALL.map(Level::name).join(" ");
    Level::from_name(&name).ok_or_else(|| {
        format!(
            "Invalid log level: {name}. Valid log levels are: [{}]",
            known()
        )
    })
}

/// Refuses the settings that this system cannot honour.
fn check_supported(settings: &Settings) -> Result<(), Refusal> {
    for (feature, reason) in sys::UNSUPPORTED {
        let (key, is_used) = match feature {
            sys::Feature::Syslog => ("enable_syslog", settings.enable_syslog),
            sys::Feature::UnixSockets => ("rpc_addr", settings.rpc_addr.starts_with("unix:")),
        };
        if is_used {
            return Err(Refusal::of(
                key,
                format!("Unsupported setting '{key}': {reason}"),
            ));
        }
    }
    Ok(())
}

/// Performs the checks that come before `Starting Serf agent...`, in upstream's order, and
/// connects to syslog.
pub fn plan(settings: &Settings) -> Result<StartPlan, Refusal> {
    check_supported(settings)?;
    let log_level =
        log_level(&settings.log_level).map_err(|error| Refusal::of("log_level", error))?;
    let log_format = log_format(&settings.log_format)?;
    let log_to_journal = sys::is_output_to_journal();
    let syslog = open_syslog(settings)?;
    let mut notices = Vec::new();
    let bind = bind_addr(settings, &mut notices)?;
    let advertise = match settings.advertise.as_str() {
        "" => None,
        advertise => Some(resolve("advertise", advertise)?),
    };
    let encrypt_key = encrypt_key(&settings.encrypt_key)?;
    let Some(profile) = Profile::from_name(&settings.profile) else {
        let message = format!("Unknown profile: {}", settings.profile);
        return Err(Refusal::with_remedy(
            "profile",
            message,
            "write lan, wan or local",
        ));
    };
    let Some(wire) = Wire::from_name(&settings.wire) else {
        let wire = &settings.wire;
        let message = format!("Unknown wire: {wire}. Known are: auto, native, memberlist");
        return Err(Refusal::of("wire", message));
    };
    if settings.label.len() > LABEL_BYTES_MAX {
        let bytes = settings.label.len();
        return Err(Refusal::of(
            "label",
            format!("Invalid label: it has {bytes} bytes, at most {LABEL_BYTES_MAX} are possible"),
        ));
    }
    check_metrics_addr(&settings.metrics_addr)?;
    let rpc_auth = rpc_token(settings, &mut notices)?;
    Ok(StartPlan {
        log_level,
        log_format,
        log_to_journal,
        syslog,
        bind,
        advertise,
        encrypt_key,
        rpc_auth,
        profile,
        wire,
        notices,
    })
}

fn log_format(text: &str) -> Result<LogFormat, Refusal> {
    match text {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        other => Err(Refusal::of(
            "log_format",
            format!("Invalid log format: {other}. Must be text or json"),
        )),
    }
}

/// Connects to the syslog if that is enabled.
fn open_syslog(settings: &Settings) -> Result<Option<Syslog>, Refusal> {
    if !settings.enable_syslog {
        return Ok(None);
    }
    match Syslog::open(&settings.syslog_facility, SYSLOG_PATHS) {
        Ok(syslog) => Ok(Some(syslog)),
        Err(error @ SyslogError::Facility(_)) => Err(Refusal::with_remedy(
            "syslog_facility",
            error.to_string(),
            "write a facility such as LOCAL0 or DAEMON",
        )),
        Err(error @ SyslogError::Unreachable) => Err(error.to_string().into()),
    }
}

/// Returns the gossip address, with the IP address of the interface if one is configured.
fn bind_addr(settings: &Settings, notices: &mut Vec<String>) -> Result<SocketAddr, Refusal> {
    let mut bind = resolve("bind", &settings.bind)?;
    let interface = &settings.interface;
    if !interface.is_empty() {
        let ip = interface_addr(interface, bind.ip())?;
        if bind.ip().is_unspecified() {
            notices.push(format!("Using interface '{interface}' address '{ip}'"));
        }
        bind.set_ip(ip);
    }
    Ok(bind)
}

fn resolve(key: &'static str, text: &str) -> Result<SocketAddr, Refusal> {
    address::resolve(text).map_err(|error| {
        let message = format!("Invalid {key} address: {error}");
        Refusal::with_remedy(key, message, remedies::address(key, text))
    })
}

/// Decodes the key, if there is one.
fn encrypt_key(text: &str) -> Result<Option<Vec<u8>>, Refusal> {
    if text.is_empty() {
        return Ok(None);
    }
    match decode_base64(text.as_bytes()) {
        Ok(key) => Ok(Some(key.to_vec())),
        Err(error) => Err(Refusal::with_remedy(
            "encrypt_key",
            format!("Invalid encryption key: {error}"),
            remedies::key(text),
        )),
    }
}

/// Refuses an address without a port. Other mistakes show when the listener is opened.
fn check_metrics_addr(text: &str) -> Result<(), Refusal> {
    if text.is_empty() || text.contains(':') {
        return Ok(());
    }
    let remedy = if let Ok(port) = text.parse::<u16>() {
        format!("Write it with a host, like 127.0.0.1:{port}")
    } else if text.contains('.') || text == "localhost" {
        format!("Write it with a port, like {text}:7374")
    } else {
        "Write HOST:PORT, like 127.0.0.1:7374, or omit it to disable the server".to_owned()
    };
    let message = format!("Invalid metrics_addr: {text}. {remedy}");
    Err(Refusal::of("metrics_addr", message))
}

/// Returns the token for RPC clients, from the configuration or else from its file.
fn rpc_token(settings: &Settings, notices: &mut Vec<String>) -> Result<Vec<u8>, Refusal> {
    let path = &settings.rpc_auth_file;
    if path.is_empty() || !settings.rpc_auth.is_empty() {
        if !path.is_empty() {
            notices.push(format!(
                "Warning: the RPC token is 'rpc_auth', '{path}' is not read"
            ));
        }
        return Ok(settings.rpc_auth.clone().into_bytes());
    }
    let file = TokenFile::read(Path::new(path))?;
    if file.is_public {
        notices.push(format!(
            "Warning: every user of this host can read the RPC token in '{path}'"
        ));
    }
    Ok(file.token)
}

/// Performs the checks that upstream makes after `Starting Serf agent...`, while it creates
/// its Serf instance.
pub fn check_serf(settings: &Settings, plan: &StartPlan) -> Result<(), Refusal> {
    let failed = |reason: String| DriverError::Serf(reason).to_string();
    if !PROTOCOLS.contains(&settings.protocol) {
        let side = if settings.protocol < *PROTOCOLS.start() {
            "low"
        } else {
            "high"
        };
        let (least, most) = PROTOCOLS.into_inner();
        let version = settings.protocol;
        let message = failed(format!(
            "Protocol version '{version}' too {side}. Must be in range: [{least}, {most}]"
        ));
        let remedy = "remove this setting: the default works with all releases since 0.8.1";
        return Err(Refusal::with_remedy("protocol", message, remedy));
    }
    if settings.user_event_size_limit > USER_EVENT_SIZE_LIMIT {
        let message = failed(ConfigError::UserEventBytes.to_string());
        return Err(Refusal::of("user_event_size_limit", message));
    }
    check_tags(settings).map_err(failed)?;
    if let Some(Err(error)) = plan.encrypt_key.as_deref().map(Key::new) {
        let message = failed(format!("Failed to create memberlist: {error}"));
        return Err(Refusal::with_remedy(
            "encrypt_key",
            message,
            remedies::key(&settings.encrypt_key),
        ));
    }
    // A port alone is enough to listen, but not to advertise, because peers need an IP address.
    if matches!(address::split(&settings.advertise), Ok(("", _))) {
        return Err(failed(NOTHING_TO_ADVERTISE.into()).into());
    }
    Ok(())
}

/// Checks the settings that a running agent would refuse at a reload.
pub fn check_reload(settings: &Settings) -> Result<(), Refusal> {
    log_level(&settings.log_level).map_err(|error| Refusal::of("log_level", error))?;
    if !settings.tags_file.is_empty() && !settings.tags.is_empty() {
        return Err(tags_twice());
    }
    Ok(check_tags(settings)?)
}

/// Checks that members can announce tags of this size. Protocol 2 sends only the role.
pub(super) fn check_tags(settings: &Settings) -> Result<(), String> {
    let bytes = if settings.protocol < 3 {
        settings.tags.get(&b"role"[..]).map_or(0, Vec::len)
    } else {
        tags::encode(&settings.tags).as_bytes().len()
    };
    if bytes > META_BYTES_MAX {
        return Err(format!(
            "Encoded length of tags exceeds limit of {META_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::settings_of as config;

    fn plan_of(settings: &Settings) -> Result<StartPlan, String> {
        plan(settings).map_err(|error| error.to_string())
    }

    fn refusal(line: &str) -> String {
        plan_of(&config(line)).unwrap_err()
    }

    #[test]
    fn texts_become_what_they_mean() {
        let plan = plan_of(&config(
            "-bind [::1]:0 -advertise 127.0.0.9 -log-level wArN -profile wan",
        ))
        .unwrap();
        assert_eq!(plan.bind.to_string(), "[::1]:0");
        assert_eq!(
            plan.advertise.map(|address| address.to_string()).as_deref(),
            Some("127.0.0.9:7946")
        );
        assert_eq!(
            (plan.log_level, plan.profile, plan.encrypt_key),
            (Level::Warn, Profile::Wan, None)
        );
        assert_eq!(
            plan_of(&config("")).unwrap().bind.to_string(),
            "0.0.0.0:7946"
        );
        assert_eq!(
            plan_of(&config("-bind [::1]")).unwrap().bind.to_string(),
            "[::1]:7946"
        );
        assert_eq!(
            plan_of(&config("-bind :7")).unwrap().bind.to_string(),
            "0.0.0.0:7"
        );
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
    #[test]
    fn refusals_come_in_the_order_and_words_of_the_original() {
        for (line, text) in [
            (
                "-log-level bogus -bind ::1 -encrypt abc",
                "Invalid log level: BOGUS. Valid log levels are: [TRACE DEBUG INFO WARN ERR]",
            ),
            (
                "-bind ::1 -iface lo",
                "Invalid bind address: address ::1: too many colons in address",
            ),
            (
                "-iface lo -bind 192.0.2.9 -encrypt abc",
                "Interface 'lo' has no '192.0.2.9' address",
            ),
            (
                "-bind ::1 -encrypt abc",
                "Invalid bind address: address ::1: too many colons in address",
            ),
            (
                "-bind 127.0.0.1:99999",
                "Invalid bind address: address 99999: invalid port",
            ),
            (
                "-bind 127.0.0.1:no-such",
                "Invalid bind address: address tcp/no-such: unknown port",
            ),
            (
                "-bind [::1",
                "Invalid bind address: address [::1: missing ']' in address",
            ),
            (
                "-bind a]b",
                "Invalid bind address: address a]b:7946: unexpected ']' in address",
            ),
            (
                "-bind [::1]x",
                "Invalid bind address: address [::1]x:7946: missing port in address",
            ),
            (
                "-advertise x:y:z -encrypt abc",
                "Invalid advertise address: address x:y:z: too many colons in address",
            ),
            (
                "-encrypt YW=j",
                "Invalid encryption key: illegal base64 data at input byte 2",
            ),
            (
                "-encrypt YQ=",
                "Invalid encryption key: illegal base64 data at input byte 3",
            ),
            (
                "-encrypt YW==YW==",
                "Invalid encryption key: illegal base64 data at input byte 4",
            ),
            (
                "-encrypt abc -profile bogus",
                "Invalid encryption key: illegal base64 data at input byte 0",
            ),
            ("-profile LAN -wire go", "Unknown profile: LAN"),
            (
                "-wire Native",
                "Unknown wire: Native. Known are: auto, native, memberlist",
            ),
        ] {
            assert_eq!(refusal(line), text, "{line}");
        }
    }

    #[test]
    fn a_label_has_at_most_255_bytes() {
        let label = |bytes: usize| plan_of(&config(&format!("-label {}", "x".repeat(bytes))));
        assert!(label(255).is_ok());
        assert_eq!(
            label(256).unwrap_err(),
            "Invalid label: it has 256 bytes, at most 255 are possible"
        );
    }

    #[cfg_attr(windows, ignore = "there is no syslog")]
    #[test]
    fn syslog_comes_after_the_level_and_before_the_addresses() {
        let mut config = config("-syslog -bind ::1");
        config.syslog_facility = "BOGUS".to_owned();
        assert_eq!(
            plan_of(&config).unwrap_err(),
            "Syslog setup failed: invalid syslog facility: BOGUS"
        );
        config.log_level = "x".to_owned();
        assert!(
            plan_of(&config)
                .unwrap_err()
                .starts_with("Invalid log level: X.")
        );
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
    #[test]
    fn an_interface_stands_for_its_first_address() {
        let plan = plan_of(&config("-iface lo")).unwrap();
        assert_eq!(plan.bind.to_string(), "127.0.0.1:7946");
        assert_eq!(plan.notices, ["Using interface 'lo' address '127.0.0.1'"]);
        let plan = plan_of(&config("-iface lo -bind 127.0.0.1:7")).unwrap();
        assert_eq!(
            (plan.bind.to_string().as_str(), plan.notices.len()),
            ("127.0.0.1:7", 0)
        );
    }

    #[test]
    fn serf_itself_refuses_versions_sizes_and_keys_in_this_order() {
        let serf = |line: &str| {
            let config = config(line);
            check_serf(&config, &plan_of(&config).unwrap()).map_err(|error| {
                let text = error.to_string();
                text.strip_prefix("Failed to start the Serf agent: Error creating Serf: ")
                    .unwrap()
                    .to_string()
            })
        };
        let tag = |bytes: usize| format!("-tag a={}", "x".repeat(bytes));
        let too_high = "Protocol version '9' too high. Must be in range: [2, 5]";
        assert_eq!(
            serf(&format!("-protocol 9 -encrypt YWJj {}", tag(600))),
            Err(too_high.into())
        );
        assert_eq!(
            serf("-protocol 1"),
            Err("Protocol version '1' too low. Must be in range: [2, 5]".into())
        );
        let too_long = "Encoded length of tags exceeds limit of 512 bytes";
        assert_eq!(
            serf(&format!("-encrypt YWJj {}", tag(600))),
            Err(too_long.into())
        );
        let bad_key = "Failed to create memberlist: key size must be 16, 24 or 32 bytes";
        assert_eq!(serf("-encrypt YWJj"), Err(bad_key.into()));
        // The encoding adds 7 bytes to the value: magic byte, map header, two bytes for the key and
        // three for the value's header.
        assert_eq!(serf(&tag(505)), Ok(()));
        assert_eq!(serf(&tag(506)), Err(too_long.into()));
        assert_eq!(serf("-advertise :77 -encrypt YWJj"), Err(bad_key.into()));
        assert_eq!(serf("-advertise :77"), Err(NOTHING_TO_ADVERTISE.into()));
        assert_eq!(
            (serf("-bind :77"), serf("-advertise 127.0.0.9:77")),
            (Ok(()), Ok(()))
        );
    }
}

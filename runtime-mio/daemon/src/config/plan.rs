//! Checks a configuration against this host, and decides the order in which a start reports errors.

use std::net::SocketAddr;
use std::path::Path;

use villein::internal::os::address;
use villein_core::Key;
use villein_core::internal::limits::META_BYTES_MAX;
use villein_core::internal::wire::tags;

use super::interfaces::interface_addr;
use super::parse::serf_failure;
use super::refusal::Refusal;
use super::state_files::{StateFiles, tags_twice};
use super::token::TokenFile;
use super::{AgentConfig, Settings, distinct_files, remedies};
use crate::log::syslog::{SYSLOG_PATHS, Syslog, SyslogError};
use crate::sys;

/// The settings that upstream refuses only after `Starting Serf agent...`, in its order.
const REFUSED_LATE: [&str; 2] = ["protocol", "user_event_size_limit"];

/// Upstream's message for an advertise address that consists only of a port.
const NOTHING_TO_ADVERTISE: &str = "Failed to create memberlist: Failed to get final advertise address: \
                                    Failed to parse advertise address \"<nil>\"";

/// The settings as resolved on this host.
#[derive(Debug)]
pub struct StartPlan {
    /// Connection to syslog; `None` if it is disabled.
    pub(super) syslog: Option<Syslog>,
    /// Gossip address, with the interface's IP address if one is configured. Port 0 means any free
    /// port.
    pub(super) bind: SocketAddr,
    /// Set if the configuration names only the interface of `bind`.
    pub(super) binds_interface: bool,
    pub(super) advertise: Option<SocketAddr>,
    /// Token for RPC clients; empty for none.
    pub(super) rpc_auth: Vec<u8>,
    /// Messages to print at the start.
    pub notices: Vec<String>,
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
pub fn plan(config: &AgentConfig) -> Result<StartPlan, Refusal> {
    let (settings, invalid) = (&config.settings, &config.invalid);
    invalid.check(&["stop_timeout"])?;
    check_supported(settings)?;
    invalid.check(&["log_level", "log_format"])?;
    let syslog = open_syslog(settings)?;
    let mut notices = Vec::new();
    let configured = resolve("bind", &settings.bind)?;
    let bind = bind_addr(settings, configured, &mut notices)?;
    let advertise = match settings.advertise.as_str() {
        "" => None,
        advertise => Some(resolve("advertise", advertise)?),
    };
    invalid.check(&["encrypt_key", "profile", "wire"])?;
    invalid.check_all(|key| !REFUSED_LATE.contains(&key))?;
    distinct_files::check(config, distinct_files::real_path)?;
    let rpc_auth = rpc_token(settings, &mut notices)?;
    Ok(StartPlan {
        syslog,
        bind,
        binds_interface: bind != configured,
        advertise,
        rpc_auth,
        notices,
    })
}

/// Connects to the syslog if that is enabled.
fn open_syslog(settings: &Settings) -> Result<Option<Syslog>, Refusal> {
    if !settings.enable_syslog {
        return Ok(None);
    }
    match Syslog::open(&settings.syslog_facility, SYSLOG_PATHS) {
        Ok(syslog) => Ok(Some(syslog)),
        Err(SyslogError::Facility(name)) => Err(unknown_facility(name)),
        Err(error @ SyslogError::Unreachable) => {
            let mut refusal = Refusal::from(error.to_string());
            refusal.hint = Some(
                "no syslog accepts connections at /dev/log. Start one, mount that socket into the container, or remove -syslog or enable_syslog",
            );
            Err(refusal)
        }
    }
}

pub(super) fn unknown_facility(name: String) -> Refusal {
    let message = SyslogError::Facility(name).to_string();
    Refusal::with_remedy(
        "syslog_facility",
        message,
        "write a facility such as LOCAL0 or DAEMON",
    )
}

/// Returns the gossip address, with the IP address of the interface if one is configured.
fn bind_addr(
    settings: &Settings,
    mut bind: SocketAddr,
    notices: &mut Vec<String>,
) -> Result<SocketAddr, Refusal> {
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
    address::resolve(text).map_err(|error| invalid_address(key, text, &error))
}

pub(super) fn invalid_address(key: &'static str, text: &str, error: &str) -> Refusal {
    let message = format!("Invalid {key} address: {error}");
    Refusal::with_remedy(key, message, remedies::address(key, text))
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
/// its Serf instance. Reads the files with tags and keys, and makes those tags the ones of `config`.
pub fn check_serf(config: &mut AgentConfig) -> Result<StateFiles, Refusal> {
    let settings = &mut config.settings;
    let stored = StateFiles::read(settings)?;
    if let Some(tags) = &stored.tags {
        settings.tags.clone_from(tags);
        config.checked.tags.clone_from(tags);
    }
    check_serf_settings(config)?;
    Ok(stored)
}

/// Performs those checks of [`check_serf`] that need no file.
pub(super) fn check_serf_settings(config: &AgentConfig) -> Result<(), Refusal> {
    let settings = &config.settings;
    config.invalid.check(&REFUSED_LATE)?;
    check_tags(settings).map_err(serf_failure)?;
    if let Some(Err(error)) = config.checked.encrypt_key.as_deref().map(Key::new) {
        let message = serf_failure(format!("Failed to create memberlist: {error}"));
        return Err(Refusal::with_remedy(
            "encrypt_key",
            message,
            remedies::key(&settings.encrypt_key),
        ));
    }
    // A port alone is enough to listen, but not to advertise, because peers need an IP address.
    if matches!(address::split(&settings.advertise), Ok(("", _))) {
        return Err(serf_failure(NOTHING_TO_ADVERTISE).into());
    }
    Ok(())
}

/// Checks the settings that a running agent would refuse at a reload.
pub fn check_reload(config: &AgentConfig) -> Result<(), Refusal> {
    let settings = &config.settings;
    config.invalid.check(&["log_level"])?;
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
    use villein_core::{Level, Profile};

    use super::*;
    use crate::config::tests::{config_of as config, with_file};

    fn plan_of(config: &AgentConfig) -> Result<StartPlan, String> {
        plan(config).map_err(|error| error.to_string())
    }

    fn refusal(line: &str) -> String {
        plan_of(&config(line)).unwrap_err()
    }

    #[test]
    fn texts_become_what_they_mean() {
        let loaded = config("-bind [::1]:0 -advertise 127.0.0.9 -log-level wArN -profile wan");
        let (plan, checked) = (plan_of(&loaded).unwrap(), loaded.checked);
        assert_eq!(plan.bind.to_string(), "[::1]:0");
        assert_eq!(
            plan.advertise.map(|address| address.to_string()).as_deref(),
            Some("127.0.0.9:7946")
        );
        assert_eq!(
            (checked.log_level, checked.profile, checked.encrypt_key),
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
        let file = r#"{"syslog_facility": "BOGUS"}"#;
        let config = with_file(file, "-syslog -bind ::1");
        assert_eq!(
            plan_of(&config).unwrap_err(),
            "Syslog setup failed: invalid syslog facility: BOGUS"
        );
        let config = with_file(file, "-syslog -bind ::1 -log-level x");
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
            let mut config = config(line);
            plan_of(&config).unwrap();
            check_serf(&mut config).map(drop).map_err(|error| {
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

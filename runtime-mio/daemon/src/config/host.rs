//! Checks what a configuration needs on this host, without changing anything.
//!
//! This is for `serf agent -check`, which may run beside the agent that it checks. So it opens none
//! of the configured ports and writes no file.

use std::ffi::OsStr;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

use villein::internal::driver::advertised;
use villein::internal::driver::options::StartError as DriverError;
use villein::internal::files::durable::written_file;
use villein::internal::files::{is_no_snapshot, read_snapshot};
use villein::internal::os::default_address::{DefaultAddress, Hints};
use villein::internal::os::errors::os_error;
use villein::internal::os::{address, reachability};
use villein_core::internal::forget_after;
use villein_core::{Config, JoinTarget, Name, Node, Saved, Seed, Time};

use super::plan::StartPlan;
use super::remedies::FOREIGN_SNAPSHOT;
use super::start::node_config;
use super::{AgentConfig, Settings};
use crate::error::StartError;
use crate::handlers::event_script::EventScript;
use crate::key_mask::{HIDDEN, KeyMask};
use crate::mdns;
use crate::sys::{Access, files, socket_file};

/// Checks that the core accepts the configuration. Returns the address that the agent would
/// advertise, if it has to choose one.
///
/// # Errors
/// Returns the error with which the agent would fail to start.
pub fn check_node(
    config: &AgentConfig,
    plan: &StartPlan,
) -> Result<Option<DefaultAddress>, StartError> {
    let settings = &config.checked;
    let hints = Hints {
        targets: join_targets(config),
        has_key: settings.encrypt_key.is_some() || !settings.keyring_file.is_empty(),
    };
    // With port 0, a real start advertises the port that the system assigns. No socket is opened
    // here, so 1 stands in for it.
    let (advertise, chosen) =
        advertised(plan.bind, plan.advertise, plan.bind.port().max(1), &hints)?;
    let config = Config {
        advertise,
        ..node_config(config, plan)
    };
    let seed = Seed::from_entropy([0; 32]);
    Node::new(config, seed, Time::ZERO, Saved::default()).map_err(DriverError::Config)?;
    Ok(chosen)
}

/// Returns a warning if the other members probably cannot reach the agent. `chosen` is the result of
/// [`check_node`].
pub fn check_reachable(
    config: &AgentConfig,
    plan: &StartPlan,
    chosen: Option<&DefaultAddress>,
) -> Option<String> {
    let targets = join_targets(config);
    match chosen {
        Some(chosen) => reachability::check_chosen((chosen.ip, plan.bind.port()).into(), &targets),
        None => reachability::check_bind(plan.bind.ip(), &targets),
    }
}

fn join_targets(config: &AgentConfig) -> Vec<JoinTarget> {
    [&config.checked.start_join[..], &config.checked.retry_join].concat()
}

/// Returns what would prevent a start on this host. `check_warnings` returns the rest.
pub fn check_host(settings: &Settings, start_join: &[JoinTarget], plan: &StartPlan) -> Vec<String> {
    let mut problems = Vec::new();
    if let Err(error) = UdpSocket::bind((plan.bind.ip(), 0)) {
        problems.push(format!(
            "'bind': this host cannot listen on {}: {}",
            plan.bind.ip(),
            os_error(&error)
        ));
    }
    problems.extend(check_listeners(settings, Some(plan.bind), listener));
    check_start_join(start_join, &mut problems);
    if !settings.discover.is_empty()
        && let Some(problem) =
            mdns::name_problem(&settings.discover, &Name::new(&settings.node_name))
    {
        problems.push(format!("'discover': {problem}"));
    }
    if let Some(problem) = snapshot_problem(&settings.snapshot_path) {
        problems.push(format!("'snapshot_path': {problem}"));
    }
    if !settings.record.is_empty()
        && let Some(problem) = nearest_problem(Path::new(&settings.record))
    {
        problems.push(format!("'record': {problem}"));
    }
    problems
}

/// Checks the addresses for RPC and HTTP, which must differ from each other and from `bind`.
/// `resolve` returns the TCP address of such a setting, if it has one.
pub(super) fn check_listeners(
    settings: &Settings,
    bind: Option<SocketAddr>,
    resolve: fn(&str) -> Result<Option<SocketAddr>, String>,
) -> Vec<String> {
    let mut problems = Vec::new();
    let mut taken = Vec::from_iter(bind.map(|addr| ("bind", addr)));
    for (key, addr) in [
        ("rpc_addr", &settings.rpc_addr),
        ("metrics_addr", &settings.metrics_addr),
    ] {
        match resolve(addr) {
            Ok(None) => {}
            Ok(Some(addr)) => {
                if let Some((other, _)) = taken.iter().find(|(_, other)| is_same_port(addr, *other))
                {
                    let port = addr.port();
                    problems.push(format!(
                        "'{key}': '{other}' has the same address and port {port}: use another port"
                    ));
                }
                taken.push((key, addr));
            }
            Err(problem) => problems.push(format!("'{key}': {problem}")),
        }
    }
    problems
}

fn check_start_join(targets: &[JoinTarget], problems: &mut Vec<String>) {
    let mut invalid = Vec::new();
    for target in targets {
        match target.problem() {
            Some(problem) => invalid.push(format!("'start_join': '{target}': {problem}")),
            // One valid target is enough for a start.
            None => return,
        }
    }
    problems.extend(invalid);
}

/// Returns why event handlers cannot run. The agent starts with them, because they may be installed later.
pub fn check_handlers(config: &AgentConfig) -> Vec<String> {
    let handlers = config.checked.event_handlers.iter();
    let obstacles = handlers.filter_map(EventScript::obstacle);
    obstacles
        .map(|obstacle| format!("'event_handlers': {obstacle}"))
        .collect()
}

/// Returns what else will fail on this host although the agent starts: changes of tags or keys, and an
/// invalid `forget_after`.
pub fn check_warnings(config: &AgentConfig) -> Vec<String> {
    let tag = config.checked.tags.get(forget_after::TAG);
    let invalid = tag.filter(|value| forget_after::parse(value).is_none());
    let mut warnings = check_state_files(&config.settings);
    warnings.extend(invalid.map(|value| format!("'tags': {}", forget_after::Invalid(value))));
    warnings
}

/// Returns why changed tags or keys could not be stored.
pub fn check_state_files(settings: &Settings) -> Vec<String> {
    let mut problems = Vec::new();
    for (key, path) in [
        ("tags_file", &settings.tags_file),
        ("keyring_file", &settings.keyring_file),
    ] {
        if let Some(problem) = file_problem(path, Writing::Replaces) {
            problems.push(format!("'{key}': {problem}"));
        }
    }
    problems
}

fn snapshot_problem(path: &OsStr) -> Option<String> {
    file_problem(path, Writing::Appends).or_else(|| {
        // Reading a device or a pipe could block.
        let path = Some(Path::new(path)).filter(|it| it.is_file())?;
        let error = read_snapshot(path).err()?;
        let problem = format!("open {}: {}", path.display(), os_error(&error));
        Some(match is_no_snapshot(&error) {
            true => format!("{problem}: {FOREIGN_SNAPSHOT}"),
            false => problem,
        })
    })
}

/// How the agent writes a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    /// It needs the right to write to the file itself, if that exists.
    Appends,
    /// The right to write to the file or to its directory is enough.
    Replaces,
}

/// Returns why a file cannot be written.
fn file_problem(path: &OsStr, writing: Writing) -> Option<String> {
    if path.is_empty() {
        return None;
    }
    let path = Path::new(path);
    let file = match written_file(path) {
        Ok(file) => file,
        Err(problem) => return Some(problem),
    };
    if path.to_string_lossy().ends_with(std::path::is_separator) || file.is_dir() {
        return Some(format!("open {}: is a directory", path.display()));
    }
    if file.exists() {
        let error = denied(&file, Access::ReadWrite)?;
        if writing == Writing::Appends {
            return Some(format!("open {}: {error}", path.display()));
        }
    }
    directory_problem(&file)
}

/// Returns why nothing can be created in the directory of a file.
fn directory_problem(file: &Path) -> Option<String> {
    let directory = file
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    let error = denied(directory, Access::Create)?;
    // The directory of a misplaced key is most of that key.
    let directory = if KeyMask::default().finds_key(&file.to_string_lossy()) {
        HIDDEN.into()
    } else {
        directory.to_string_lossy()
    };
    Some(format!(
        "this user cannot write to the directory {directory}: {error}"
    ))
}

/// Returns why nothing can be created at a path. The agent creates missing directories, so this
/// checks the nearest ancestor that exists.
fn nearest_problem(path: &Path) -> Option<String> {
    let found = path
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or_else(|| Path::new("."));
    let error = denied(found, Access::Create)?;
    Some(format!(
        "this user cannot write to {}: {error}",
        found.display()
    ))
}

fn denied(path: &Path, access: Access) -> Option<impl Display> {
    files::check_access(path, access)
        .err()
        .map(|error| os_error(&error))
}

/// Returns the TCP address that a setting stands for; `None` if it needs none. Fails if the agent
/// cannot listen there. A port in use is no problem, because it may be this agent's.
fn listener(addr: &str) -> Result<Option<SocketAddr>, String> {
    if matches!(addr, "" | "off") {
        return Ok(None);
    }
    if let Some(path) = addr.strip_prefix("unix:") {
        return socket_file_problem(Path::new(path)).map_or(Ok(None), Err);
    }
    let found = address::split(addr).and_then(|(host, port)| match host {
        "" => Ok(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))),
        host => address::look_up(host, port).map(|found| found[0]),
    });
    let found = found.map_err(|error| format!("listen tcp: {error}"))?;
    match TcpListener::bind((found.ip(), 0)) {
        Ok(_) => Ok(Some(found)),
        Err(error) => Err(format!(
            "this host cannot listen on {}: {}",
            found.ip(),
            os_error(&error)
        )),
    }
}

/// Returns why the agent cannot create a socket file. An existing one is no problem, because it may
/// be this agent's.
fn socket_file_problem(path: &Path) -> Option<String> {
    if path.as_os_str().is_empty() {
        return Some("write a path after unix:".to_owned());
    }
    if let Err(problem) = socket_file::check_path(path) {
        return Some(format!("listen unix {}: {problem}", path.display()));
    }
    directory_problem(path)
}

/// Returns `true` if only one socket can listen on these two addresses. Port 0 means any free port.
fn is_same_port(one: SocketAddr, other: SocketAddr) -> bool {
    // `::` includes IPv4, but `0.0.0.0` does not include IPv6.
    let includes = |all: IpAddr, ip: IpAddr| {
        all == ip || (all.is_unspecified() && (all.is_ipv6() || ip.is_ipv4()))
    };
    one.port() == other.port()
        && one.port() != 0
        && (includes(one.ip(), other.ip()) || includes(other.ip(), one.ip()))
}

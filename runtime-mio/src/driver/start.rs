//! Starts a driver: opens its files and sockets, and creates the node and the parts.
//!
//! The order of these steps is visible. It decides which error an agent with several problems
//! reports, and the order of its first log lines (cli.md 3.3).

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;

use mio::{Poll, Waker};
use villein_core::internal::limits;
use villein_core::{GossipAddr, Key, Level, Node, Saved, Seed, Time};

use crate::driver::context::Commands;
use crate::driver::controls::Backend;
use crate::driver::options::{Options, StartError};
use crate::driver::own_address::{Origin, OwnAddress, Watch};
use crate::driver::parts::{Parts, Setup, Startup};
use crate::driver::program::Program;
use crate::driver::shutdown::NodeStop;
use crate::driver::stage::{STARTING, Stage};
use crate::driver::{Driver, ENTROPY_INTERVAL};
#[cfg(feature = "record")]
use crate::files::recorder::Recorder;
use crate::files::{Files, KeptFile};
use crate::gossip::Network;
use crate::gossip::resolver::Resolver;
use crate::log::Logger;
use crate::os::address;
use crate::os::clock::Clock;
use crate::os::default_address::{DefaultAddress, Hints, default_address};
use crate::os::pause::PauseDetector;
use crate::os::sockets::Gossip;
use crate::os::tokens::Source;

/// Size of the read buffer in bytes. A datagram needs only a third of it. But the allocator gives a
/// buffer of this size its own memory mapping, in which pages that no packet touches take no
/// memory.
const BUFFER_BYTES: usize = 3 * limits::DATAGRAM_BYTES_MAX;

impl<P: Parts> Driver<P> {
    /// Opens the sockets and creates the node.
    ///
    /// # Errors
    /// Fails if an address is in use or not local, if the configuration is invalid, or if the
    /// system has no entropy.
    pub fn start<S: Setup<Parts = P>>(
        mut options: Options,
        mut setup: S,
    ) -> Result<Self, S::Error> {
        let sink = mem::replace(&mut options.sink, Box::new(io::sink()));
        let mut logger = Logger::new(sink, options.log_level);
        setup.prepare_log(&mut logger);
        complete_config(&mut options)?;
        let (poll, waker) = open_poll().map_err(StartError::System)?;
        logger.set_waker(Arc::clone(&waker));
        let public_keyring = options.files.keyring.clone().filter(KeptFile::is_public);
        let (keys, tags) = (&options.config.keys, &options.config.tags);
        let (files, snapshot) = Files::open(options.files.clone(), keys, tags, Arc::clone(&waker))
            .map_err(StartError::Snapshot)?;
        let gossip = Gossip::open(options.bind).map_err(StartError::from)?;
        let hints = hints(&options);
        let chosen = set_advertised(&mut options, gossip.port, &hints)?;
        let origin = match &chosen {
            Some(chosen) => Some(Origin::Chosen(chosen.standing)),
            None if options.advertise.is_none() => {
                options.bound_interface.as_deref().map(Origin::named)
            }
            None => None,
        };
        let watch =
            origin.map(|it| Watch::new(options.config.advertise.ip(), it, options.follows_address));

        let clock = Clock::start();
        let now = clock.now();
        let saved = Saved {
            snapshot,
            ..Saved::default()
        };
        let node =
            Node::new(options.config, random_seed()?, now, saved).map_err(StartError::Config)?;
        #[cfg(feature = "record")]
        let recorder = options
            .record
            .map(|record| Recorder::start(record, &node, &mut logger).map_err(StartError::Record))
            .transpose()?;

        setup.log_first_lines(&mut logger);
        log_start(&mut logger, &node, chosen.as_ref());
        let parts = setup.start(Startup {
            node: &node,
            snapshot: files.snapshot(),
            registry: poll.registry(),
            waker: &waker,
            logger: &mut logger,
        })?;
        let network = Network::new(gossip, poll.registry()).map_err(StartError::System)?;
        if let Some(keyring) = public_keyring {
            warn_of_public_keyring(&mut logger, &keyring);
        }
        Ok(Self {
            node,
            #[cfg(feature = "record")]
            recorder,
            last_input_at: now,
            network,
            resolver: Resolver::new(Arc::clone(&waker), options.seed_commands),
            files,
            event_acted_on: villein_core::LamportTime(0),
            logger,
            commands: Commands::new(),
            feedback: VecDeque::new(),
            outputs: Vec::new(),
            batch: Vec::new(),
            is_performing: false,
            is_reading: false,
            buffer: vec![0; BUFFER_BYTES].into(),
            entropy_at: now + ENTROPY_INTERVAL,
            suspended: clock.suspended(now),
            pauses: PauseDetector::default(),
            own_address: watch.map(|watch| OwnAddress::new(watch, hints, now, Arc::clone(&waker))),
            program: Program::new(Backend::Thread(waker), options.feeds),
            stage: Stage::Starting,
            node_stop: NodeStop::NotAsked,
            stop_limit: None,
            wipe_at: Time::ZERO,
            needs_housekeeping: true,
            housekeeping_at: now,
            parts,
            clock,
            poll,
        })
    }
}

/// Sets the fields of the node's configuration that follow from the driver's options.
fn complete_config(options: &mut Options) -> Result<(), StartError> {
    let config = &mut options.config;
    if let Some(key) = options.encrypt_key.take() {
        let key = Key::new(&key)
            .map_err(|error| StartError::Serf(format!("Failed to create memberlist: {error}")))?;
        config.keys.insert(0, key);
    }
    config.serf.keyring_file = options.files.keyring.is_some();
    config.serf.tags_file = options.files.tags.is_some();
    if options.files.snapshot.is_none() {
        config.serf.snapshot = None;
    }
    config.trace = options.log_level == Level::Trace;
    // A port that the system has chosen says nothing about the ports of other agents.
    config.bind_port = Some(options.bind.port()).filter(|&port| port != 0);
    Ok(())
}

/// Returns the poll, and the waker with which other threads end its wait.
fn open_poll() -> io::Result<(Poll, Arc<Waker>)> {
    let poll = Poll::new()?;
    let waker = Waker::new(poll.registry(), Source::Waker.token())?;
    Ok((poll, Arc::new(waker)))
}

fn hints(options: &Options) -> Hints {
    let retry_join = options
        .config
        .serf
        .retry_join
        .iter()
        .flat_map(|it| &it.targets);
    Hints {
        targets: options
            .start_join
            .iter()
            .chain(retry_join)
            .cloned()
            .collect(),
        has_key: !options.config.keys.is_empty(),
    }
}

/// Sets the node's address, once its port is known. Returns the choice if the agent has made one.
fn set_advertised(
    options: &mut Options,
    bound_port: u16,
    hints: &Hints,
) -> Result<Option<DefaultAddress>, StartError> {
    if options.advertises_bound_port
        && let Some(addr) = &mut options.advertise
    {
        addr.set_port(bound_port);
    }
    let (addr, chosen) = advertised(options.bind, options.advertise, bound_port, hints)?;
    options.config.advertise = addr;
    options.config.sends_from_advertise =
        options.bind.ip() == addr.ip() && bound_port == addr.port();
    Ok(chosen)
}

/// Returns the address to advertise to peers: the configured one, the bind address or one that is
/// chosen (`os/default_address.rs`). For the last one, also returns why.
///
/// # Errors
/// Fails if the agent listens on all addresses and the host has no suitable one.
pub fn advertised(
    bind: SocketAddr,
    advertise: Option<SocketAddr>,
    port: u16,
    hints: &Hints,
) -> Result<(GossipAddr, Option<DefaultAddress>), StartError> {
    if let Some(addr) = advertise {
        return Ok((addr.into(), None));
    }
    if !bind.ip().is_unspecified() {
        return Ok((SocketAddr::new(bind.ip(), port).into(), None));
    }
    let chosen = default_address(hints).ok_or(StartError::NoPrivateAddress)?;
    // As in HashiCorp's Serf, this address is encoded in 16 bytes even for IPv4 (rpc.md 6).
    let addr = GossipAddr::in_16_bytes(SocketAddr::new(chosen.ip, port));
    Ok((addr, Some(chosen)))
}

fn random_seed() -> Result<Seed, StartError> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| StartError::System(io::Error::other(error)))?;
    Ok(Seed::from_entropy(seed))
}

/// Logs the start, and what an operator should know about the advertised address.
fn log_start(logger: &mut Logger, node: &Node, chosen: Option<&DefaultAddress>) {
    logger.info(format_args!("{STARTING}"));
    if let Some(chosen @ DefaultAddress { ip, reason, .. }) = chosen {
        let level = if chosen.is_doubtful {
            Level::Warn
        } else {
            Level::Info
        };
        let line = format_args!(
            "agent: Advertising {ip} ({reason}). Set 'interface' or 'advertise' for another one"
        );
        logger.log(level, line);
    }
    if node.keys().len() == 0 && address::is_public(node.config().advertise.ip()) {
        logger.warn(format_args!(
            "memberlist: Binding to public address without encryption!"
        ));
    }
}

fn warn_of_public_keyring(logger: &mut Logger, keyring: &KeptFile<[Key]>) {
    let path = keyring.path.display();
    logger.warn(format_args!(
        "agent: Every user of this host can read the keys in '{path}'. Give it the mode 0600."
    ));
}

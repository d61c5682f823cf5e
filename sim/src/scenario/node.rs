//! Derives what a simulated process starts with from the scenario and the seed of the run: its
//! configuration, its gossip keys and its random seed. `life` tells the successive processes of one
//! host apart, so that each gets other random numbers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use villein_core::{Config, GossipAddr, Key, Name, Seed};

use super::addresses::PORT;
use super::{HostId, NodeSpec, Scenario, Verb};
use crate::draw::{Draw, Purpose};

/// Returns the configuration of a node. Its key is derived from the seed.
pub(crate) fn config(scenario: &Scenario, host: HostId, seed: u64) -> Config {
    let node = &scenario.nodes[host.index()];
    let addr = gossip_addr(node, scenario.announced(host));
    let mut config = Config::new(Name::from(node.name.as_str()), addr, node.profile);
    config.versions = node.versions;
    config.tags = node.tags.clone();
    config.wire = node.wire;
    // An agent behind a gateway that forwards is told to advertise the gateway's address.
    config.sends_from_advertise = node.advertise.is_none()
        && !node.nat.is_some_and(|nat| nat.forward)
        && !scenario.chooses_address(host);
    config.compress = node.compress;
    config.swim = node.swim.clone();
    config.serf = node.serf.clone();
    config.label = node.label.as_bytes().into();
    config.persist = node.persist;
    config.delivery = node.delivery;
    config.bind_port = Some(PORT);
    config.is_standalone = true;
    config.simulation = true;
    config
        .keys
        .extend(node.key.iter().map(|word| key(seed, word)));
    config
}

/// Returns an address in the form in which a node announces it.
pub(crate) fn gossip_addr(node: &NodeSpec, addr: SocketAddr) -> GossipAddr {
    if node.any_address {
        GossipAddr::in_16_bytes(addr)
    } else {
        GossipAddr::from(addr)
    }
}

/// Returns the entropy for the node that replaces another in the move with this number.
pub(crate) fn entropy(seed: u64, host: HostId, number: u32) -> [u8; 32] {
    let mut draw = Draw::new(mixed(seed, host, number), Purpose::Move);
    std::array::from_fn(|_| draw.next() as u8)
}

/// Returns the key that a scenario calls `word`.
pub(crate) fn key(seed: u64, word: &str) -> Key {
    let place = word.bytes().fold(0_u64, |place, byte| {
        place
            .wrapping_mul(0x0100_0000_01b3)
            .wrapping_add(byte.into())
    });
    let mut draw = Draw::new(seed.wrapping_add(place), Purpose::GossipKey);
    let bytes: Vec<u8> = (0..4).flat_map(|_| draw.next().to_le_bytes()).collect();
    Key::new(&bytes).expect("32 bytes make a key")
}

/// Returns the names of all keys that a node can have, by the keys in base64.
pub(crate) fn key_names(scenario: &Scenario, seed: u64) -> BTreeMap<String, &str> {
    let initial = scenario.nodes.iter().filter_map(|node| node.key.as_deref());
    let installed = scenario
        .steps
        .distinct()
        .filter_map(|step| match &step.verb {
            Verb::Key { operation, .. } => operation.installed().map(String::as_str),
            _ => None,
        });
    let words = initial.chain(installed);
    words
        .map(|word| (key(seed, word).to_base64(), word))
        .collect()
}

/// Returns the seed for one process of a node.
pub(crate) fn seed(seed: u64, host: HostId, life: u32) -> Seed {
    Seed::simulated(Draw::new(mixed(seed, host, life), Purpose::Node).next())
}

/// Returns the random numbers for one process of the model of HashiCorp's agent.
pub(crate) fn model_draw(seed: u64, host: HostId, life: u32) -> Draw {
    Draw::new(mixed(seed, host, life), Purpose::Model)
}

fn mixed(seed: u64, host: HostId, life: u32) -> u64 {
    let place = (u64::from(host.0) << 20) | u64::from(life);
    seed.wrapping_add(place.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

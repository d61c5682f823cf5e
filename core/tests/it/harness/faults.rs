//! The faults of a cluster's network, and the methods with which a test injects them.

use super::*;

/// What the network does wrong. By default, it delivers everything that fits into a datagram.
pub(super) struct Faults {
    cuts: BTreeSet<Link>,
    no_datagrams_to: BTreeSet<usize>,
    no_datagrams_on: BTreeSet<Link>,
    no_new_ports_to: BTreeSet<usize>,
    no_connections_to: BTreeSet<usize>,
    no_large_writes_of: BTreeSet<usize>,
    datagram_bytes_max: usize,
    refusal_delay: Duration,
    has_gateway: bool,
}

/// One direction between two nodes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    from: usize,
    to: usize,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            cuts: BTreeSet::new(),
            no_datagrams_to: BTreeSet::new(),
            no_datagrams_on: BTreeSet::new(),
            no_new_ports_to: BTreeSet::new(),
            no_connections_to: BTreeSet::new(),
            no_large_writes_of: BTreeSet::new(),
            datagram_bytes_max: 65_507,
            refusal_delay: LATENCY,
            has_gateway: false,
        }
    }
}

impl Faults {
    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&Link { from, to })
    }

    pub(super) fn drops_datagram(&self, from: usize, to: usize, size: usize) -> bool {
        self.no_datagrams_to.contains(&to)
            || self.no_datagrams_on.contains(&Link { from, to })
            || size > self.datagram_bytes_max
    }

    pub(super) fn drops_datagram_from_new_port(&self, to: usize) -> bool {
        self.no_datagrams_to.contains(&to) || self.no_new_ports_to.contains(&to)
    }

    pub(super) fn drops_connection(&self, to: usize) -> bool {
        self.no_connections_to.contains(&to)
    }

    pub(super) fn drops_write(&self, from: usize, to: usize, size: usize) -> bool {
        let is_narrow = |node| self.no_large_writes_of.contains(&node);
        self.is_cut(from, to) || (size > 1_500 && (is_narrow(from) || is_narrow(to)))
    }

    pub(super) fn refusal_delay(&self) -> Duration {
        self.refusal_delay
    }

    /// Returns the address that peers see for the connections of node `from`.
    pub(super) fn connection_source(&self, from: usize) -> SocketAddr {
        addr(if self.has_gateway { 250 } else { from })
    }
}

impl Cluster {
    /// Drops all traffic between two groups of nodes.
    pub(crate) fn cut(&mut self, one: &[usize], other: &[usize]) {
        for &a in one {
            for &b in other {
                self.faults.cuts.insert(Link { from: a, to: b });
                self.faults.cuts.insert(Link { from: b, to: a });
            }
        }
    }

    /// Undoes every [`Self::cut`].
    pub(crate) fn heal(&mut self) {
        self.faults.cuts.clear();
    }

    pub(crate) fn drop_datagrams_to(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.faults.no_datagrams_to.extend(nodes);
    }

    /// Undoes every [`Self::drop_datagrams_to`].
    pub(crate) fn restore_datagrams(&mut self) {
        self.faults.no_datagrams_to.clear();
    }

    /// Drops the datagrams that node `from` sends to these nodes, but not their answers.
    pub(crate) fn drop_datagrams_one_way(
        &mut self,
        from: usize,
        to: impl IntoIterator<Item = usize>,
    ) {
        let links = to.into_iter().map(|to| Link { from, to });
        self.faults.no_datagrams_on.extend(links);
    }

    /// Drops datagrams of more than `bytes`, like a path that drops IP fragments.
    pub(crate) fn drop_datagrams_above(&mut self, bytes: usize) {
        self.faults.datagram_bytes_max = bytes;
    }

    /// Lets these nodes receive datagrams only from gossip ports, like a stateful firewall.
    pub(crate) fn drop_datagrams_from_new_ports_to(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
    ) {
        self.faults.no_new_ports_to.extend(nodes);
    }

    /// Leaves new TCP connections to these nodes unanswered, like a firewall.
    pub(crate) fn drop_connections_to(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.faults.no_connections_to.extend(nodes);
    }

    /// Undoes every [`Self::drop_connections_to`].
    pub(crate) fn restore_connections(&mut self) {
        self.faults.no_connections_to.clear();
    }

    /// Drops writes of more than 1,500 bytes on the streams of these nodes, in both directions.
    pub(crate) fn drop_large_writes_of(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.faults.no_large_writes_of.extend(nodes);
    }

    /// Sets the time until a connection to a crashed node is refused.
    pub(crate) fn delay_refusals(&mut self, delay: Duration) {
        self.faults.refusal_delay = delay;
    }

    /// Lets all connections come from one address that is no member's, so that they do not prove a
    /// member's address.
    pub(crate) fn connect_through_gateway(&mut self) {
        self.faults.has_gateway = true;
    }
}

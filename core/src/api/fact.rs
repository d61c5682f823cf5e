//! What a finding says about the network, in a form that the simulator can check.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::base::types::Name;

/// A statement about the link from each sender to each receiver, during the tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// What was observed.
    pub observed: Observed,
    /// The number that some observations have.
    pub figure: usize,
    /// The senders, with the addresses at which they are listed.
    pub from: Vec<(Name, SocketAddr)>,
    /// The receivers.
    pub to: Vec<(Name, SocketAddr)>,
    /// `true` if it is about the opposite direction too.
    pub is_both_ways: bool,
}

/// A result of the tests of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observed {
    /// UDP pings are answered.
    Answers,
    /// No UDP ping is answered. The fault can be in either direction.
    NoAnswers,
    /// UDP pings were answered at first, but not at the end.
    AnswersEnded,
    /// Pings from a new source port are not answered.
    NoAnswersToNewPort,
    /// Datagrams arrive.
    UdpArrives,
    /// Datagrams arrive from the sender's address, which another agent may have taken.
    UdpFromAddress,
    /// No datagram arrives.
    UdpLost,
    /// This percentage of the pings is not answered, over all the links together.
    PingLoss,
    /// This percentage of the datagrams is lost, over all the links together.
    PacketLoss,
    /// Full-size pings are lost. The figure is the largest IP packet that passed on one of the links.
    LargeUdpLost,
    /// A large message over TCP is not read in time.
    LargeTcpLost,
    /// Every round trip takes at least this many milliseconds.
    Slow,
    /// A ping over TCP is answered.
    TcpWorks,
    /// Connections time out, or there is no route.
    TcpLost,
    /// Connections are refused.
    TcpRefused,
    /// Connections are accepted, and no answer follows.
    TcpSilent,
    /// Connections are accepted, and closed or answered in another protocol.
    TcpClosed,
    /// The agent at the address has another key or label.
    OtherKey,
    /// The agent at the address has another name.
    OtherName,
}

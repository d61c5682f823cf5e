//! Chooses the paths that a ping to a suspect takes.
//!
//! A suspect that misses direct pings may be healthy behind a broken link, or behind a firewall
//! that passes only TCP. A relay or a stream would still reach it. But many members ping each
//! suspect, and an outage makes many suspects, so trying every path every time would flood the
//! network. The extra paths are mostly saved for the pings that can get the suspect declared dead.
//!
//! Every ping is sent directly over UDP. The first case that matches says what is added:
//!
//! 1. This is the final ping, the suspect has already missed a ping, and the suspicion still lacks
//!    confirmations. Add many relays and a stream.
//! 2. This is the first ping, and only other members accuse the suspect. But the suspect missed the
//!    direct ping when this node last probed it. Add one relay and a stream.
//! 3. This is the final ping, or [`is_relay_due`] selects it. Add one relay. If UDP may not get
//!    through, add a stream too.
//! 4. The suspect's latest ack came through a relay. Add one relay.
//! 5. Otherwise, add nothing.
//!
//! A final ping that is a search asks further relays (`relays.rs`).

use crate::base::limits;

/// What this node knows when it pings a suspect.
#[derive(Clone, Copy, Debug)]
pub(super) struct SuspectPing {
    /// Position of this ping since the suspicion began or the suspect last answered, from 1.
    pub(super) number: u8,
    /// No further ping fits before the suspicion ends.
    pub(super) is_final: bool,
    /// This node is one of the accusers, because its own probe failed.
    pub(super) own_probe_failed: bool,
    /// The suspicion has all the confirmations that it needs.
    pub(super) is_confirmed: bool,
    /// The suspect missed the direct ping of this node's latest probe of it. That probe may still
    /// have succeeded through a relay or a stream.
    pub(super) missed_probe_ping: bool,
    /// An earlier ping of this suspicion has timed out, and the suspect has not answered since.
    pub(super) missed_suspect_ping: bool,
    /// The suspect was missing direct pings before it was suspected, or this node's direct pings to
    /// all members go unanswered.
    pub(super) is_udp_bad: bool,
    /// The suspect's latest ack came through a relay.
    pub(super) has_known_relay: bool,
}

/// The paths that a ping takes in addition to the direct datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtraPaths {
    None,
    OneRelay,
    OneRelayAndStream,
    ManyRelaysAndStream,
}

impl SuspectPing {
    pub(super) const fn extra_paths(self) -> ExtraPaths {
        // This node is about to declare the suspect dead. If few others accuse the suspect, the
        // fault is probably in a link. Try many paths, because perhaps only one relay reaches both
        // sides.
        let missed_any = self.missed_probe_ping || self.missed_suspect_ping;
        if self.is_final && missed_any && !self.is_confirmed {
            return ExtraPaths::ManyRelaysAndStream;
        }
        // If the suspect misses the first ping, this node will believe another member's verdict
        // without a further check. So if the direct link has already failed in a probe, send the
        // first ping on other paths too.
        if self.number == 1 && !self.own_probe_failed && self.missed_probe_ping {
            return ExtraPaths::OneRelayAndStream;
        }
        if self.is_final || is_relay_due(self) {
            // Relays depend on UDP too, so add a stream if UDP may not reach the suspect.
            if self.is_udp_bad {
                return ExtraPaths::OneRelayAndStream;
            }
            return ExtraPaths::OneRelay;
        }
        if self.has_known_relay {
            return ExtraPaths::OneRelay;
        }
        ExtraPaths::None
    }
}

/// Exponential backoff for relays: selects the 2nd, 4th, 8th ping and so on, and the 1st if this
/// node's own probe failed.
const fn is_relay_due(ping: SuspectPing) -> bool {
    match ping.number {
        // A node that has only heard of the suspicion has no reason yet to doubt its direct link.
        1 => ping.own_probe_failed,
        number => number.is_power_of_two(),
    }
}

impl ExtraPaths {
    pub(super) const fn has_stream(self) -> bool {
        matches!(self, Self::OneRelayAndStream | Self::ManyRelaysAndStream)
    }

    /// Returns the maximum number of relays to ask.
    pub(super) const fn relays(self) -> usize {
        match self {
            Self::None => 0,
            Self::OneRelay | Self::OneRelayAndStream => 1,
            Self::ManyRelaysAndStream => limits::LAST_PING_RELAYS_MAX,
        }
    }
}

//! The likely causes of each symptom, and the check that tells them apart.

use alloc::format;
use alloc::string::String;

use super::explanation::Advice;
use super::facts::Pair;
use super::survey::{Subject, Survey};
use super::words::argument;
use crate::api::event::Status;
use crate::api::why::{Reason, SendError};
use crate::state::evidence::Tcp;

const STALL: &str = "the process is frozen by a CPU limit, swapping, SIGSTOP or a paused VM";
const UNFORWARDED: &str =
    "a NAT or container does not forward that port, or 'advertise' has the wrong one";
const CRASH: &str = "its agent crashed or was killed, for example for lack of memory";

/// One of the bad links of a finding, on which the operator can run the check.
#[derive(Clone, Copy)]
pub(super) struct Path<'a> {
    from: &'a Subject,
    to: &'a Subject,
    port: u16,
    is_encrypted: bool,
}

impl<'a> Path<'a> {
    pub(super) fn new(survey: &'a Survey, (from, to): Pair) -> Self {
        let (from, to) = (&survey.subjects[from], &survey.subjects[to]);
        Self {
            from,
            to,
            port: to.addr.port(),
            is_encrypted: survey.key.is_some(),
        }
    }

    /// tcpdump sees packets before the host's firewall and its reverse-path filter do.
    fn capture(self, protocol: &str, next: &str) -> String {
        let (from, to, port) = (&self.from.name, &self.to.name, self.port);
        format!(
            "run 'tcpdump -ni any {protocol}port {port}' on {to} during 'serf why'. If packets from {from} arrive, look at {next} there, otherwise at the path"
        )
    }

    pub(super) fn no_udp(self, has_restarted: bool) -> Advice {
        let firewall = format!("a firewall blocks or rate-limits UDP port {}", self.port);
        let conntrack = "stale NAT entries lead to a container that was replaced ('conntrack -D -p udp' on its host removes them)";
        let causes = match has_restarted {
            true => [conntrack, &firewall],
            false => [
                &firewall,
                "a NAT forwards only TCP, or has stale conntrack entries",
            ],
        };
        Advice::new(
            &causes,
            &self.capture("udp ", "'nft list ruleset' and 'conntrack -L'"),
        )
    }

    pub(super) fn no_tcp(self, result: Option<Tcp>) -> Advice {
        let (from, to, port) = (&self.from.name, &self.to.name, self.port);
        let proxy = format!("a proxy, such as a service mesh sidecar, intercepts TCP port {port}");
        let key = if self.is_encrypted {
            " -keyring-file=FILE"
        } else {
            ""
        };
        let other = match result {
            Some(Tcp::Silent) => "the agent is out of file descriptors",
            Some(Tcp::Closed) => "a firewall resets the connections",
            Some(Tcp::Refused) => return self.refused(),
            _ => {
                let firewall = format!("a firewall blocks TCP port {port}, which joins need");
                return Advice::new(
                    &[&firewall, "a NAT forwards only UDP"],
                    &self.capture("tcp ", "'nft list ruleset'"),
                );
            }
        };
        let check = format!(
            "run 'serf xray{key} {}' on {from} to see what answers for {to}",
            argument(self.to.addr)
        );
        Advice::new(&[&proxy, other], &check)
    }

    /// For a running member whose address refuses connections.
    pub(super) fn refused(self) -> Advice {
        let firewall = format!("a firewall rejects port {}", self.port);
        Advice::new(&[&firewall, UNFORWARDED], &self.find_rule())
    }

    fn find_rule(self) -> String {
        format!(
            "look for a rule that admits or forwards traffic from any port of {} to {}, in 'nft list ruleset' on the host of {} and in its security group",
            self.from.name, self.to.addr, self.to.name
        )
    }

    /// For a host that gets only the replies to its own packets.
    pub(super) fn no_new_flows(self, tcp_failure: Option<Tcp>) -> Advice {
        let port = self.port;
        let protocols = tcp_failure.map_or("UDP", |_| "UDP and TCP");
        let firewall = format!(
            "a stateful firewall or security group blocks new connections to {protocols} port {port}"
        );
        let causes = match tcp_failure {
            Some(Tcp::Refused) => [UNFORWARDED, &firewall],
            _ => [&firewall, UNFORWARDED],
        };
        Advice::new(&causes, &self.find_rule())
    }

    pub(super) fn one_way(self) -> Advice {
        let firewall = format!("a firewall blocks port {} in one direction", self.port);
        let routing = "routes are asymmetric, as with a second interface, and reverse-path filtering (rp_filter) drops the packets";
        let next = format!(
            "'nft list ruleset' and 'ip route get {}'",
            self.from.addr.ip()
        );
        Advice::new(
            &[&firewall, "a route is missing", routing],
            &self.capture("", &next),
        )
    }

    /// For a sender whose own host refuses the packets.
    pub(super) fn cannot_send(self, error: SendError) -> Advice {
        let (from, to, ip) = (&self.from.name, &self.to.name, self.to.addr.ip());
        let (causes, check) = match error {
            SendError::NotPermitted => (
                [
                    "the sender's own firewall rejects these packets, as after a ban by fail2ban",
                    "its conntrack table is full",
                ],
                format!(
                    "look for a rule about {ip} or port {} in 'nft list ruleset' on {from}",
                    self.port
                ),
            ),
            SendError::NoRoute | SendError::NoRouteToHost | SendError::Invalid => (
                [
                    "the sender has no route to that address, or its interface is down",
                    "the address is advertised by mistake",
                ],
                format!("run 'ip route get {ip}' on {from}"),
            ),
            SendError::AddressFamily => (
                [
                    "one side is bound to IPv4, and the other to IPv6",
                    "'advertise' has the wrong kind of address",
                ],
                format!(
                    "compare 'bind' on {from} ({}) and {to} ({ip})",
                    self.from.addr.ip()
                ),
            ),
        };
        Advice::new(&causes, &check)
    }

    /// For a few senders whose packets reach nobody else, although they receive.
    pub(super) fn outbound(self) -> Advice {
        let (from, to) = (&self.from.name, &self.to.name);
        let causes = [
            "the senders' firewall, routes or checksum offloading spoil their packets",
            "the receivers' firewalls drop them",
        ];
        let check = format!(
            "run 'tcpdump -vvni any port {}' on {to}. If good packets from {from} arrive, look at 'nft list ruleset' there, otherwise on {from}",
            self.port
        );
        Advice::new(&causes, &check)
    }

    pub(super) fn cut(self) -> Advice {
        let firewall = format!("a firewall between them blocks port {}", self.port);
        let check = format!(
            "run 'traceroute {}' on {}. If it gets there, the route is fine",
            self.to.addr.ip(),
            self.from.name
        );
        Advice::new(&[&firewall, "a route or tunnel is down"], &check)
    }

    fn trace(self, symptom: &str) -> String {
        format!(
            "run 'mtr {}' on {} to see at which hop the {symptom} starts",
            self.to.addr.ip(),
            self.from.name
        )
    }

    pub(super) fn slow(self) -> Advice {
        let causes = [
            "the path is congested",
            "the distance is too long for the probe timeout, and needs the wan profile",
        ];
        Advice::new(&causes, &self.trace("delay"))
    }

    pub(super) fn lossy(self) -> Advice {
        let causes = [
            "a line, tunnel or switch between them is faulty or congested",
            "a firewall rate-limits UDP",
        ];
        Advice::new(&causes, &self.trace("loss"))
    }

    pub(super) fn mtu(self) -> Advice {
        let causes = [
            "a tunnel or switch has a smaller MTU than the hosts",
            "a firewall drops fragments or large packets",
        ];
        let check = format!(
            "run 'tracepath {}' on {}, and compare its MTU with that in 'ip link'",
            self.to.addr.ip(),
            self.from.name
        );
        Advice::new(&causes, &check)
    }
}

pub(super) fn lossy_host(Subject { name, .. }: &Subject) -> Advice {
    let own = format!("the interface or uplink of {name} is faulty or saturated");
    let check = format!("look for errors and drops in 'ip -s link' on {name}");
    Advice::new(&[&own, "a firewall rate-limits UDP"], &check)
}

pub(super) fn stalled(Subject { name, .. }: &Subject) -> Advice {
    let causes = [
        "a CPU limit or an overloaded host",
        "swapping",
        "SIGSTOP or a paused VM",
    ];
    Advice::new(
        &causes,
        &format!("watch the columns r, si and st of 'vmstat 1' on {name}"),
    )
}

/// For a host that accepts connections, and answers late or never.
pub(super) fn unresponsive(Subject { name, .. }: &Subject) -> Advice {
    let check = format!("run 'serf info' on {name}, which hangs while the agent is frozen");
    Advice::new(
        &[STALL, "a proxy or a congested link holds up its traffic"],
        &check,
    )
}

pub(super) fn crashed(subject: &Subject) -> Advice {
    let outage = "its host lost power or its network";
    let causes = match subject.failure.as_ref().map(|it| it.reason) {
        Some(Reason::Silent) => [outage, CRASH],
        _ => [
            CRASH,
            "it was stopped without notice, as HashiCorp's Serf is by SIGTERM",
        ],
    };
    let check = format!(
        "read how the previous process ended in the log of {}, such as 'journalctl -u serf'",
        subject.name
    );
    Advice::new(&causes, &check)
}

pub(super) fn refused(subject: &Subject) -> Advice {
    let (name, port) = (&subject.name, subject.addr.port());
    let first = match subject.status {
        Status::None => "no agent is running there",
        _ if subject.was_stopped() => {
            "its agent was stopped without a leave, and not started again"
        }
        Status::Alive | Status::Leaving | Status::Left | Status::Failed => {
            "its agent was killed or crashed"
        }
    };
    let firewall = format!("a firewall rejects port {port}");
    let check = format!(
        "run 'ss -lntp' on {name} to see whether an agent listens on {}",
        subject.addr
    );
    Advice::new(
        &[first, "it is bound to another address", &firewall],
        &check,
    )
}

pub(super) fn silent(subject: &Subject) -> Advice {
    let firewall = format!(
        "a firewall or security group blocks port {}",
        subject.addr.port()
    );
    let hidden = "its agent is not running, and the host ignores closed ports, as Windows does";
    let causes = match subject.status {
        Status::None => [
            &firewall,
            "that host is down, or the join address is wrong",
            hidden,
        ],
        _ if subject.was_stopped() => [
            "its host was shut down, since its agent announced a stop",
            &firewall,
            hidden,
        ],
        Status::Alive | Status::Leaving | Status::Left | Status::Failed => {
            ["its host is down or cut off", &firewall, hidden]
        }
    };
    let check = format!(
        "if 'ping {}' gets an answer here, look at its firewall and its agent",
        subject.addr.ip()
    );
    Advice::new(&causes, &check)
}

/// For a member that sends, but that nobody reaches.
pub(super) fn unreachable(Subject { name, addr, .. }: &Subject) -> Advice {
    let firewall = format!("a firewall blocks port {} towards {name}", addr.port());
    let address = format!(
        "{addr} is on the wrong interface, not forwarded by a NAT, or also another machine's"
    );
    let check = format!(
        "run 'tcpdump -ni any port {}' on {name}. If packets arrive, look at 'nft list ruleset' there, otherwise at its address",
        addr.port()
    );
    Advice::new(&[&firewall, &address], &check)
}

pub(super) fn wrong_address(subject: &Subject) -> Advice {
    let name = &subject.name;
    let addr = subject.announced();
    let setting =
        format!("'advertise' or 'bind' is wrong on {name}, for example in a copied configuration");
    let check = format!("compare {addr} with 'ip addr' and any port forwarding on {name}");
    Advice::new(
        &[&setting, "a NAT does not forward that address to it"],
        &check,
    )
}

/// For a member at whose address something else answers.
pub(super) fn replaced(Subject { name, .. }: &Subject, causes: &[&str]) -> Advice {
    let check = format!(
        "find out whether {name} is still running. If it is gone for good, remove it with 'serf force-leave'"
    );
    Advice::new(causes, &check)
}

pub(super) fn other_key(survey: &Survey) -> Advice {
    let causes = [
        "one side lacks the current keyring, for example after an unfinished rotation",
        "they belong to different clusters",
    ];
    let own = survey.key.as_ref().map_or_else(
        || "This agent has no key".into(),
        |key| format!("This agent's primary key has the fingerprint {key}"),
    );
    Advice::new(
        &causes,
        &format!(
            "compare 'serf keys -status' on both sides. {own}. A host that has missed a rotation needs another member's keyring file and a restart"
        ),
    )
}

/// For members that were reported as failed, and are back.
pub(super) fn past_outage(Subject { name, .. }: &Subject, causes: &[&str]) -> Advice {
    Advice::new(
        causes,
        &format!("read the logs of the agent and the kernel on {name} for that time"),
    )
}

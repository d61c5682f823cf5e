//! The expectation that limits stop only attackers: in a random scenario without one, no node may drop
//! anything because of a limit, apart from the [`Exemption`]s.
//!
//! Users' scenarios may overload a node on purpose, so this is no built-in invariant.

/// A situation in which honest members may reach some limits.
#[derive(Clone, Copy)]
pub(super) enum Exemption {
    /// A process that was frozen reads the pings of many seconds at once. Their senders have long
    /// stopped waiting.
    Backlog,
    /// A process that has not joined yet lists nobody, and nobody lists the new address of a host that has
    /// just moved. Unlisted addresses share a small budget.
    Unlisted,
    /// An asker that does not answer a ping cannot be told from the victim of an attack. It would not get
    /// the responses either.
    UnreachableAsker,
    /// Some limits are the timeouts of commands, and a fault can outlast them.
    Timeout,
    /// When dozens of members fail together, each survivor checks all of them within seconds, often through
    /// the same relay. These checks come on top of its direct pings over UDP, which are not dropped.
    MassFailure,
    /// Further pings come on top of the checks of an unproven member that does not answer: the tests of
    /// `serf why`, or one ping back for each of that member's own, if it can send but not receive.
    SilentTarget,
}

impl Exemption {
    /// Returns the limits, as the log names them.
    const fn limits(self) -> &'static [&'static str] {
        match self {
            Self::Backlog => &[
                "pings",
                "pings to one address",
                "pings for others to unproven addresses",
            ],
            Self::Unlisted => &["pings", "pings for others to unproven addresses"],
            Self::UnreachableAsker => &[
                "responses to unproven addresses",
                "relays to unproven addresses",
            ],
            Self::Timeout => &[
                "time in ms to fetch large query responses",
                "time in s to send user events during a leave",
            ],
            Self::MassFailure => &["pings", "outbound streams"],
            Self::SilentTarget => &["pings to one address"],
        }
    }
}

/// The steps after which one member may not reach another.
const BREAKS_LINKS: &[&str] = &[
    "cut",
    "cut_one_way",
    "link",
    "unplug",
    "pause",
    "stall",
    "crash",
    "move",
];

/// The steps that cause an exemption in a cluster of ordinary size. It then holds for all nodes and
/// the whole run.
const CAUSES: [(Exemption, &[&str]); 6] = [
    (Exemption::Backlog, &["pause", "stall"]),
    (Exemption::Unlisted, &["restart", "move"]),
    (Exemption::UnreachableAsker, BREAKS_LINKS),
    (Exemption::Timeout, BREAKS_LINKS),
    (Exemption::MassFailure, &["cut", "cut_one_way"]),
    (Exemption::SilentTarget, &["why", "cut_one_way"]),
];

/// Returns the expectation with these exemptions.
pub(super) fn none_except(exemptions: &[Exemption]) -> String {
    let mut limits = Vec::from_iter(exemptions.iter().flat_map(|it| it.limits()));
    limits.sort_unstable();
    limits.dedup();
    if limits.is_empty() {
        return "drops = { count = 0 }".to_owned();
    }
    format!("drops = {{ count = 0, except = {limits:?} }}")
}

/// Adds the expectation to the text of a scenario, with the exemptions that its steps cause.
pub(super) fn forbid(scenario: String) -> String {
    let has_step = |verb: &&str| scenario.contains(&format!("\n{verb} = "));
    if has_step(&"forge") {
        return scenario;
    }
    let caused = CAUSES
        .iter()
        .filter(|(_, steps)| steps.iter().any(has_step));
    let expectation = none_except(&Vec::from_iter(caused.map(|&(it, _)| it)));
    format!("{scenario}\n[[expect]]\n{expectation}\n")
}

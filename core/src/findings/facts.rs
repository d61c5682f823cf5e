//! What the tests have shown about a set of links.
//!
//! The rules choose a cause by majority, so their choice need not hold for each link. They therefore
//! never describe links themselves. They ask for observations, and get each one for exactly those
//! links whose reports show it. `sim experiment why --combined` checks the result against the true
//! state of a simulated network.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::survey::{Link, Mark, Survey};
use super::words::{Share, millis, names};
use crate::api::event::Status;
use crate::api::fact::{Fact, Observed};
use crate::base::faults::rounded;
use crate::state::evidence::Tcp;

/// A link, as its sender and its receiver.
pub(super) type Pair = (usize, usize);

pub(super) const NO_ANSWERS: [Observed; 2] = [Observed::NoAnswers, Observed::AnswersEnded];
pub(super) const ARRIVALS: [Observed; 2] = [Observed::UdpArrives, Observed::UdpFromAddress];
pub(super) const TCP_FAILURES: [Observed; 6] = [
    Observed::TcpLost,
    Observed::TcpRefused,
    Observed::TcpSilent,
    Observed::TcpClosed,
    Observed::OtherKey,
    Observed::OtherName,
];

/// Returns the links from each member of one group to each member of another.
pub(super) fn pairs(from: &[usize], to: &[usize]) -> Vec<Pair> {
    let all = from
        .iter()
        .flat_map(|&from| to.iter().map(move |&to| (from, to)));
    all.filter(|(from, to)| from != to).collect()
}

/// Returns the links between two groups, in both directions.
pub(super) fn both_ways(one: &[usize], other: &[usize]) -> Vec<Pair> {
    [pairs(one, other), pairs(other, one)].concat()
}

/// Returns `true` if the reports of a link's two ends show an observation.
pub(super) fn shows(survey: &Survey, observed: Observed, (from, to): Pair) -> bool {
    let (sender, receiver) = (survey.link(from, to), survey.link(to, from));
    let sent = |is: &dyn Fn(&Link) -> bool| sender.is_some_and(is);
    let never_answers = |it: &Link| it.is_mute() && !it.has_answered();
    let is_unanswered = sent(&never_answers);
    // One failed connection on a link that otherwise works can be bad luck.
    let tcp = |result| sent(&|it| it.tcp == Some(result) && (it.lacks_tcp() || it.is_mute()));
    let is_identified =
        |it: &Link| it.received > 0 || it.elsewhere.is_some() || survey.is_reached(from);
    match observed {
        Observed::Answers => sent(&Link::answers),
        Observed::NoAnswers => is_unanswered,
        Observed::AnswersEnded => sent(&|it| it.is_mute() && it.has_answered()),
        Observed::NoAnswersToNewPort => sent(&|it| it.has(Mark::NewPortLost)),
        Observed::UdpArrives => survey.arrives(from, to) && receiver.is_some_and(is_identified),
        Observed::UdpFromAddress => receiver.is_some_and(|it| it.is_heard && !is_identified(it)),
        // Only the receiver knows what has arrived.
        Observed::UdpLost => {
            is_unanswered && receiver.is_some_and(never_answers) && !survey.arrives(from, to)
        }
        Observed::PingLoss => sent(&|it| it.lost > 0),
        Observed::PacketLoss => receiver.is_some_and(|it| it.missed > 0),
        Observed::LargeUdpLost => sent(&|it| it.size_limit.is_some()),
        Observed::LargeTcpLost => sent(&|it| it.has(Mark::LargeTcpLost)),
        Observed::Slow => sent(&|it| survey.is_late(it.fastest_ms)),
        Observed::TcpWorks => sent(&|it| it.tcp == Some(Tcp::Answered)),
        Observed::TcpLost => tcp(Tcp::NoConnection),
        Observed::TcpRefused => tcp(Tcp::Refused),
        Observed::TcpSilent => tcp(Tcp::Silent),
        Observed::TcpClosed => tcp(Tcp::Closed),
        Observed::OtherKey => tcp(Tcp::OtherKey),
        Observed::OtherName => tcp(Tcp::OtherName),
    }
}

/// All links from one group of members to another.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Route {
    from: Vec<usize>,
    to: Vec<usize>,
    is_both_ways: bool,
}

impl Route {
    pub(super) fn one_way(from: &[usize], to: &[usize]) -> Self {
        Self {
            from: from.into(),
            to: to.into(),
            is_both_ways: false,
        }
    }

    pub(super) fn between(one: &[usize], other: &[usize]) -> Self {
        Self {
            is_both_ways: true,
            ..Self::one_way(one, other)
        }
    }

    /// Takes a large route out of a list of links. It grows from the member with the most of them.
    pub(super) fn take(survey: &Survey, links: &mut Vec<Pair>) -> Option<Self> {
        links.sort();
        links.dedup();
        let has = |pair: &Pair| links.binary_search(pair).is_ok();
        let has_all = |from: &[usize], to: &[usize]| {
            from != to
                && from
                    .iter()
                    .all(|&from| to.iter().all(|&to| from == to || has(&(from, to))))
        };
        let senders = |to: &[usize]| Vec::from_iter(survey.all().filter(|&it| has_all(&[it], to)));
        let receivers =
            |from: &[usize]| Vec::from_iter(survey.all().filter(|&it| has_all(from, &[it])));
        let mut degrees = alloc::vec![[0_usize; 2]; survey.subjects.len()];
        for &(from, to) in &*links {
            degrees[from][0] += 1;
            degrees[to][1] += 1;
        }
        let hub = survey
            .all()
            .rev()
            .max_by_key(|&it| degrees[it].into_iter().max())?;
        let from = match degrees[hub] {
            [0, 0] => return None,
            [sent, received] if sent >= received => senders(&receivers(&[hub])),
            _ => senders(&[hub]),
        };
        let to = receivers(&from);
        let is_both_ways = pairs(&to, &from).iter().all(has);
        let route = Self {
            from,
            to,
            is_both_ways,
        };
        let mut taken = route.pairs();
        taken.sort();
        links.retain(|pair| taken.binary_search(pair).is_err());
        Some(route)
    }

    /// Returns the senders and the receivers.
    pub(super) fn ends(&self) -> (&[usize], &[usize]) {
        (&self.from, &self.to)
    }

    pub(super) fn pairs(&self) -> Vec<Pair> {
        match self.is_both_ways && self.from != self.to {
            true => both_ways(&self.from, &self.to),
            false => pairs(&self.from, &self.to),
        }
    }

    fn reports<'a>(&self, survey: &'a Survey) -> impl Iterator<Item = &'a Link> + use<'a> {
        self.pairs()
            .into_iter()
            .filter_map(|(from, to)| survey.link(from, to))
    }

    pub(super) fn ping_loss(&self, survey: &Survey) -> Share {
        self.reports(survey)
            .map(|it| Share::new(it.lost, it.sent))
            .sum()
    }

    /// Returns the gaps that the receivers have found in the numbers of the pings.
    pub(super) fn packet_loss(&self, survey: &Survey) -> Share {
        let gaps = |it: &Link| {
            Share::new(
                it.missed,
                it.missed.saturating_add(it.received.saturating_sub(1)),
            )
        };
        Self::one_way(&self.to, &self.from)
            .reports(survey)
            .map(gaps)
            .sum()
    }

    /// Returns the start of a sentence, such as "From a to b".
    pub(super) fn text(&self, survey: &Survey) -> String {
        let is_alive = |it: &usize| survey.subjects[*it].status == Status::Alive;
        let is_named = |it| self.from.contains(&it) || self.to.contains(&it);
        let has_everybody = survey.all().filter(is_alive).all(is_named);
        if self.from == self.to {
            return match has_everybody {
                true => "Between all members".into(),
                false => format!("Among {}", names(survey, &self.from)),
            };
        }
        let group = |own: &[usize], other: &[usize]| match has_everybody
            && own.len() > 2
            && other.len() == 1
            && own.iter().all(is_alive)
        {
            true => "the other members".into(),
            false => names(survey, own),
        };
        let (from, to) = (group(&self.from, &self.to), group(&self.to, &self.from));
        match self.is_both_ways {
            true => format!("Between {from} and {to}"),
            false => format!("From {from} to {to}"),
        }
    }

    /// Returns the words for an observation on this route, and adds what they claim to `facts`.
    pub(super) fn state(
        &self,
        survey: &Survey,
        observed: Observed,
        facts: &mut Vec<Fact>,
    ) -> String {
        let (figure, clause) = self.clause(survey, observed);
        let end = |&it: &usize| {
            (
                survey.name(it).clone(),
                survey.subjects[it].addr.socket_addr(),
            )
        };
        let [from, to] = [&self.from, &self.to].map(|group| group.iter().map(end).collect());
        facts.push(Fact {
            observed,
            figure,
            from,
            to,
            is_both_ways: self.is_both_ways,
        });
        clause
    }

    fn clause(&self, survey: &Survey, observed: Observed) -> (usize, String) {
        let reports = self.reports(survey);
        let plain = |text: &str| (0, text.into());
        match observed {
            Observed::Answers => plain("ordinary UDP pings are answered"),
            Observed::NoAnswers => plain("UDP pings get no answer"),
            Observed::AnswersEnded => plain("the last UDP pings got no answer"),
            Observed::NoAnswersToNewPort => plain("UDP pings from a new source port get no answer"),
            Observed::UdpArrives => plain("UDP arrives"),
            Observed::UdpFromAddress => plain("UDP with that source address arrives"),
            Observed::UdpLost => plain("no UDP arrives"),
            Observed::LargeTcpLost => plain("large TCP messages time out"),
            Observed::TcpWorks => plain("TCP works"),
            Observed::TcpLost => plain("TCP does not connect"),
            Observed::TcpRefused => plain("TCP connections are refused"),
            Observed::TcpSilent => plain("TCP connects but gets no answer"),
            Observed::TcpClosed => plain("TCP connects but is closed without a valid answer"),
            Observed::OtherKey => plain("TCP connects but the encryption does not match"),
            Observed::OtherName => plain("TCP reaches an agent with another name"),
            Observed::PingLoss => {
                let percent = self.ping_loss(survey).percent();
                (
                    percent,
                    format!("on average, {percent} % of the UDP pings get no answer"),
                )
            }
            Observed::PacketLoss => {
                let percent = self.packet_loss(survey).percent();
                (
                    percent,
                    format!(
                        "about {} % of the packets are lost",
                        rounded(percent as u64)
                    ),
                )
            }
            Observed::LargeUdpLost => {
                // An MTU includes the headers of IPv4 and UDP.
                let payload = reports
                    .filter_map(|it| it.size_limit)
                    .max()
                    .unwrap_or_default();
                let bytes = (usize::from(payload) + 28) / 10 * 10;
                (
                    bytes,
                    format!(
                        "large UDP packets are lost (the largest that passed had about {bytes} bytes)"
                    ),
                )
            }
            Observed::Slow => {
                let time = reports.map(|it| it.fastest_ms).min().unwrap_or_default();
                (
                    time.into(),
                    format!("round trips take {} or more", millis(time)),
                )
            }
        }
    }
}

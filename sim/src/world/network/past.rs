//! Earlier states of the links. They show since when a link has been good, which `world/reach.rs`
//! needs to decide whether a fault can excuse a failure report.

use std::time::Duration;

use villein_core::Time;

use super::links::{Cuts, Links, apply_rules};
use crate::scenario::{Link, Route};

/// State of the links during a past period.
pub(super) struct Past {
    began: Time,
    base: Link,
    /// Number of rules at that time. Rules are only ever added.
    rules: usize,
    cuts: Cuts,
}

impl Links {
    /// Stores the current state before it changes. Drops states that ended more than `memory`
    /// ago.
    pub(crate) fn remember(&mut self, now: Time, memory: Duration) {
        let began = std::mem::replace(&mut self.began, now);
        self.past.push_back(Past {
            began,
            base: self.base,
            rules: self.rules.len(),
            cuts: self.cuts.clone(),
        });
        // A state ends when the next one begins.
        while self
            .past
            .get(1)
            .is_some_and(|next| next.began + memory < now)
        {
            self.past.pop_front();
        }
    }

    /// Returns the time since which datagrams have passed from one host to another over a link that
    /// `is_good`. Looks back as far as the stored states reach. Returns `None` if they do not pass
    /// now.
    pub(crate) fn good_since(&self, route: Route, is_good: impl Fn(&Link) -> bool) -> Option<Time> {
        if self.has_cut(route) || !is_good(&self.link(route)) {
            return None;
        }
        let (mut since, mut link, mut applied) = (None, self.base, 0);
        for past in &self.past {
            // The base changes only while there are no rules.
            let base = if applied == 0 { past.base } else { link };
            link = apply_rules(base, &self.rules[applied..past.rules], route);
            applied = past.rules;
            let was_good = !past.cuts.contains(route) && is_good(&link);
            since = was_good.then(|| since.unwrap_or(past.began));
        }
        since.or(Some(self.began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{HostId, LinkRule};
    use crate::units::Chance;

    const A: HostId = HostId(0);
    const A_TO_B: Route = Route::new(A, HostId(1));
    const MEMORY: Duration = Duration::from_nanos(100);

    fn lossless(link: &Link) -> bool {
        !link.loss.is_possible()
    }

    #[test]
    fn a_link_is_good_since_its_last_cut_or_fault_ended() {
        let mut network = Links::new(7, 3, Link::PERFECT);
        let since = |network: &Links, to| {
            network
                .good_since(Route::new(A, HostId(to)), lossless)
                .map(Time::as_nanos)
        };
        assert_eq!(since(&network, 1), Some(0));
        network.remember(Time::from_nanos(10), MEMORY);
        network.cut([A_TO_B]);
        assert_eq!((since(&network, 1), since(&network, 2)), (None, Some(0)));
        network.remember(Time::from_nanos(20), MEMORY);
        network.heal([A_TO_B]);
        assert_eq!(
            (since(&network, 1), since(&network, 2)),
            (Some(20), Some(0))
        );
        let loss = |chance| LinkRule {
            from: Some(vec![A]),
            loss: Some(Chance(chance)),
            ..LinkRule::default()
        };
        network.remember(Time::from_nanos(30), MEMORY);
        network.add_rule(&loss(5));
        assert_eq!((since(&network, 1), since(&network, 2)), (None, None));
        network.remember(Time::from_nanos(40), MEMORY);
        network.add_rule(&loss(0));
        assert_eq!(
            (since(&network, 1), since(&network, 2)),
            (Some(40), Some(40))
        );
    }

    #[test]
    fn only_the_recent_past_is_kept() {
        let mut network = Links::new(7, 2, Link::PERFECT);
        for now in (10..1_000).step_by(10) {
            network.remember(Time::from_nanos(now), MEMORY);
        }
        assert!(network.past.len() < 13, "{}", network.past.len());
        assert!(
            network
                .good_since(A_TO_B, lossless)
                .is_some_and(|since| since.as_nanos() <= 890)
        );
    }
}

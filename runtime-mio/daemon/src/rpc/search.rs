//! Searches the members for a `members-filtered` request, in one time slice per turn.
//!
//! Matching a pattern against one member can take a thousand times as long as compiling it, and a
//! large cluster has thousands of members. Matching them all at once would delay the agent's probes
//! and acks. So a [`Search`] keeps a copy of the member list, and goes on in the next turn.

use std::time::Duration;
use std::vec;

use villein_core::Time;
use villein_core::internal::node::SharedMember;

use crate::limits::{SEARCH_MAX, SEARCH_PER_TURN};
use crate::rpc::filter::Filter;
use crate::rpc::listing::Extras;
use crate::rpc_protocol::Request;

/// Work for a client, which can be postponed to a later turn.
pub(crate) enum Work {
    /// A request that has not been started.
    Request(Request),
    /// A search in progress.
    Search(Box<Search>),
}

/// A search through the members that existed when it began.
pub(crate) struct Search {
    filter: Filter,
    unchecked: vec::IntoIter<SharedMember>,
    found: Vec<SharedMember>,
    extras: Extras,
    /// Time spent so far.
    taken: Duration,
}

/// The result of one turn of a search.
pub(crate) struct Slice {
    pub(crate) progress: Progress,
    pub(crate) taken: Duration,
}

/// Progress of a search.
pub(crate) enum Progress {
    /// Members remain to be checked.
    Unfinished(Box<Search>),
    /// The search is complete, with these members.
    Done(Vec<SharedMember>, Extras),
    /// The search has taken longer than [`SEARCH_MAX`].
    TooLong,
}

impl Search {
    /// Creates a search that has not checked any member yet.
    pub(crate) fn new(filter: Filter, members: Vec<SharedMember>, extras: Extras) -> Box<Self> {
        Box::new(Self {
            filter,
            unchecked: members.into_iter(),
            found: Vec::new(),
            extras,
            taken: Duration::ZERO,
        })
    }

    /// Checks members for [`SEARCH_PER_TURN`], but at least one.
    pub(crate) fn advance(mut self: Box<Self>, clock: impl Fn() -> Time) -> Slice {
        let begun = clock();
        let mut taken = Duration::ZERO;
        for member in self.unchecked.by_ref() {
            if self.filter.matches(&member) {
                self.found.push(member);
            }
            taken = clock().since(begun);
            if taken >= SEARCH_PER_TURN {
                break;
            }
        }
        self.taken += taken;
        let progress = match self.unchecked.len() {
            0 => Progress::Done(self.found, self.extras),
            _ if self.taken > SEARCH_MAX => Progress::TooLong,
            _ => Progress::Unfinished(self),
        };
        Slice { progress, taken }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use villein_core::config::Versions;
    use villein_core::{
        Config, Incarnation, LamportTime, MemberInfo, MemberView, Meta, Profile, Status,
    };

    use super::*;

    fn member(number: usize) -> MemberView {
        let bind = std::net::SocketAddr::from(([127, 0, 0, 1], 7946));
        MemberView {
            info: MemberInfo {
                name: format!("{number}-{}", "a".repeat(40)).as_str().into(),
                addr: Config::new("t1".into(), bind.into(), Profile::Local).advertise,
                meta: Meta::default(),
                status: Status::Alive,
                versions: Versions::CURRENT,
            },
            incarnation: Incarnation(1),
            state: None,
            status_ltime: LamportTime(0),
            native: true,
        }
    }

    /// A search through this many members, of which every tenth matches.
    pub(crate) fn among(members: usize) -> Box<Search> {
        let filter = Filter::compile(&[], b"", b"[0-9]*7-a*")
            .filter
            .expect("it can be compiled");
        Search::new(
            filter,
            (0..members).map(member).map(SharedMember::from).collect(),
            Extras::default(),
        )
    }

    /// A clock that advances by `step` with each reading.
    fn clock(step: Duration) -> impl Fn() -> Time {
        let looks = Cell::new(0);
        move || {
            looks.set(looks.get() + 1);
            Time::ZERO + step * looks.get()
        }
    }

    #[test]
    fn a_search_takes_as_many_turns_as_it_needs_and_finds_the_same() {
        let Slice {
            progress: Progress::Done(found, _),
            ..
        } = among(100).advance(|| Time::ZERO)
        else {
            panic!("it takes no time")
        };
        assert_eq!(found.len(), 10);
        let clock = clock(SEARCH_PER_TURN / 8);
        let (mut stage, mut turns) = (Progress::Unfinished(among(100)), 0);
        while let Progress::Unfinished(search) = stage {
            let Slice {
                progress: next,
                taken,
            } = search.advance(&clock);
            assert!(taken <= SEARCH_PER_TURN, "{taken:?}");
            (stage, turns) = (next, turns + 1);
        }
        let Progress::Done(sliced, _) = stage else {
            panic!("it does not take too long")
        };
        let names =
            |members: &[SharedMember]| Vec::from_iter(members.iter().map(|it| it.name().clone()));
        assert_eq!(
            (names(&sliced), turns),
            (names(&found), 13),
            "eight in each"
        );
    }

    #[test]
    fn a_search_that_takes_too_long_is_given_up() {
        let clock = clock(SEARCH_MAX / 2);
        let Slice {
            progress: Progress::Unfinished(search),
            taken,
        } = among(4).advance(&clock)
        else {
            panic!("there are more")
        };
        assert_eq!(taken, SEARCH_MAX / 2);
        let Slice {
            progress: Progress::Unfinished(search),
            ..
        } = search.advance(&clock)
        else {
            panic!("that is the bound")
        };
        assert!(matches!(search.advance(&clock).progress, Progress::TooLong));
    }
}

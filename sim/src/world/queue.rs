//! The event queue. It returns events by time, and then in the order of their insertion.
//!
//! Nearly all events are due within a second, and a large cluster has many thousands of them. So this
//! is a calendar queue: time is divided into *days* of about 1 ms, and an event is appended to the
//! list of its day. Only the current day is ever sorted.
//!
//! The next [`DAYS`] days are *open*: they form a ring with a bitmap of those that have events. Days
//! beyond that wait in a tree, and move into the ring as time advances.

use std::collections::BTreeMap;

use villein_core::Time;

/// Length of a calendar day as a power of two: 2^20 ns, about 1 ms. Most packets travel that long.
const SHIFT: u32 = 20;
/// Number of open days: about 1 second, the interval of most timers. Later events are in a tree.
const DAYS: usize = 1024;
const WORDS: usize = DAYS / 64;

/// An event with its time.
pub(crate) struct Scheduled<T> {
    pub(crate) at: Time,
    order: u64,
    pub(crate) what: T,
}

impl<T> Scheduled<T> {
    const fn key(&self) -> (Time, u64) {
        (self.at, self.order)
    }
}

/// An event queue. The cost of a push or pop does not depend on the length of the queue.
pub(crate) struct Queue<T> {
    /// Remaining events of the current day and earlier ones, latest first.
    today: Vec<Scheduled<T>>,
    day: u64,
    /// The open days after the current one, each at its number modulo [`DAYS`].
    open: Vec<Vec<Scheduled<T>>>,
    /// Open days with events, one bit each.
    filled: [u64; WORDS],
    /// The days after the open ones.
    later: BTreeMap<u64, Vec<Scheduled<T>>>,
    /// Empty lists of past days. The last one is used first, because it is still in the cache.
    spare: Vec<Vec<Scheduled<T>>>,
    /// Number of events that were ever pushed.
    order: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        let open = (0..DAYS).map(|_| Vec::new()).collect();
        Self {
            today: Vec::new(),
            day: 0,
            open,
            filled: [0; WORDS],
            later: BTreeMap::new(),
            spare: Vec::new(),
            order: 0,
        }
    }
}

impl<T> Queue<T> {
    /// Adds an event. It comes after all earlier ones with the same time.
    pub(crate) fn push(&mut self, at: Time, what: T) {
        let scheduled = Scheduled {
            at,
            order: self.order,
            what,
        };
        self.order += 1;
        let day = at.as_nanos() >> SHIFT;
        if day <= self.day {
            let place = self
                .today
                .partition_point(|other| other.key() > scheduled.key());
            self.today.insert(place, scheduled);
        } else if day < self.day + DAYS as u64 {
            self.open(day).push(scheduled);
        } else {
            self.later.entry(day).or_default().push(scheduled);
        }
    }

    /// Removes and returns the next event if it is due by `end`.
    pub(crate) fn pop_until(&mut self, end: Time) -> Option<Scheduled<T>> {
        while self.today.is_empty() {
            if !self.next_day() {
                return None;
            }
        }
        self.today.pop_if(|next| next.at <= end)
    }

    /// Returns all events in no particular order.
    #[cfg(test)]
    fn iter(&self) -> impl Iterator<Item = &Scheduled<T>> {
        self.today
            .iter()
            .chain(self.open.iter().flatten())
            .chain(self.later.values().flatten())
    }

    /// Keeps the events for which `keep` returns `true`. Visits them in no particular order.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        for day in std::iter::once(&mut self.today)
            .chain(&mut self.open)
            .chain(self.later.values_mut())
        {
            day.retain(|scheduled| keep(&scheduled.what));
        }
    }

    /// Removes and returns the events for which `wanted` returns `true`, in the order of the queue.
    pub(crate) fn extract(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut taken: Vec<Scheduled<T>> = Vec::new();
        for day in std::iter::once(&mut self.today)
            .chain(&mut self.open)
            .chain(self.later.values_mut())
        {
            taken.extend(day.extract_if(.., |scheduled| wanted(&scheduled.what)));
        }
        taken.sort_unstable_by_key(Scheduled::key);
        taken.into_iter().map(|scheduled| scheduled.what).collect()
    }

    /// Advances to the next day that has events. Returns `false` if there is none.
    fn next_day(&mut self) -> bool {
        match self.next_open() {
            Some(day) => {
                self.day = day;
                let place = place(day);
                self.filled[place / 64] &= !(1 << (place % 64));
                let events = std::mem::take(&mut self.open[place]);
                self.spare.push(std::mem::replace(&mut self.today, events));
            }
            None => {
                let Some((day, events)) = self.later.pop_first() else {
                    return false;
                };
                self.day = day;
                self.today = events;
            }
        }
        self.today
            .sort_unstable_by_key(|scheduled| std::cmp::Reverse(scheduled.key()));
        while let Some(entry) = self.later.first_entry()
            && *entry.key() < self.day + DAYS as u64
        {
            let (day, mut events) = entry.remove_entry();
            self.open(day).append(&mut events);
        }
        true
    }

    /// Returns an open day for adding events, and marks it as filled.
    fn open(&mut self, day: u64) -> &mut Vec<Scheduled<T>> {
        let place = place(day);
        self.filled[place / 64] |= 1 << (place % 64);
        if self.open[place].capacity() == 0 {
            self.open[place] = self.spare.pop().unwrap_or_default();
        }
        &mut self.open[place]
    }

    /// Returns the first open day that has events.
    fn next_open(&self) -> Option<u64> {
        let first = place(self.day + 1);
        let lowest_bit = |word: usize, mask: u64| match self.filled[word] & mask {
            0 => None,
            bits => Some(word * 64 + bits.trailing_zeros() as usize),
        };
        // Once around the ring: the rest of the first word, the other words, and the start of the first.
        let word = first / 64;
        let from_first = u64::MAX << (first % 64);
        let found = lowest_bit(word, from_first)
            .or_else(|| (1..WORDS).find_map(|step| lowest_bit((word + step) % WORDS, u64::MAX)))
            .or_else(|| lowest_bit(word, !from_first))?;
        Some(self.day + 1 + ((found + DAYS - first) % DAYS) as u64)
    }
}

/// Returns the index of an open day in the ring.
const fn place(day: u64) -> usize {
    (day % DAYS as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::{Draw, Purpose};

    /// Reference implementation of the queue: a list with a linear search.
    #[derive(Default)]
    struct Plain(Vec<(u64, u64)>);

    impl Plain {
        fn pop_until(&mut self, end: u64) -> Option<(u64, u64)> {
            let place = self
                .0
                .iter()
                .enumerate()
                .min_by_key(|(_, key)| **key)
                .map(|(place, _)| place)?;
            (self.0[place].0 <= end).then(|| self.0.swap_remove(place))
        }
    }

    #[test]
    fn a_calendar_gives_out_what_a_plain_list_would() {
        for seed in 0..8 {
            let mut draw = Draw::new(seed, Purpose::Schedule);
            let mut queue = Queue::default();
            let mut plain = Plain::default();
            let mut now = 0;
            for number in 0..2_000_u64 {
                for _ in 0..draw.below(3) {
                    let most = [1_000, 2_000_000, 900_000_000, 40_000_000_000][draw.index(4)];
                    let at = now + draw.below(most);
                    plain.0.push((at, queue.order));
                    queue.push(Time::from_nanos(at), queue.order);
                }
                let end = now + draw.below(3_000_000);
                if number % 97 == 0 {
                    queue.retain(|what| what % 5 != 0);
                    plain.0.retain(|(_, what)| what % 5 != 0);
                }
                if number % 89 == 0 {
                    let taken = queue.extract(|what| what % 7 == 0);
                    let mut wanted: Vec<(u64, u64)> =
                        plain.0.extract_if(.., |(_, what)| *what % 7 == 0).collect();
                    wanted.sort_unstable();
                    assert_eq!(
                        taken,
                        wanted.into_iter().map(|(_, what)| what).collect::<Vec<_>>(),
                        "seed {seed}"
                    );
                }
                loop {
                    let one = queue.pop_until(Time::from_nanos(end));
                    let other = plain.pop_until(end);
                    assert_eq!(
                        one.as_ref().map(|it| (it.at.as_nanos(), it.order)),
                        other,
                        "seed {seed}, step {number}"
                    );
                    if one.is_none() {
                        break;
                    }
                }
                now = end;
                assert_eq!(queue.iter().count(), plain.0.len(), "seed {seed}");
            }
        }
    }
}

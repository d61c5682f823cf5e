//! The event queue: a calendar of days of about 1 ms. Returns events by time, then by insertion
//! order.

use std::collections::BTreeMap;

/// Length of a calendar day as a power of two: 2^20 ns, about 1 ms. Most packets travel that long.
const SHIFT: u32 = 20;
/// Number of open days: about 1 second, the interval of most timers. Later events are in a tree.
const DAYS: usize = 1024;
const WORDS: usize = DAYS / 64;

/// An event with its time.
pub(crate) struct Scheduled<T> {
    pub(crate) at: u64,
    order: u64,
    pub(crate) what: T,
}

impl<T> Scheduled<T> {
    pub(crate) const fn key(&self) -> (u64, u64) {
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
    pub(crate) fn push(&mut self, at: u64, what: T) {
        let scheduled = Scheduled {
            at,
            order: self.order,
            what,
        };
        self.order += 1;
        let day = at >> SHIFT;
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
    pub(crate) fn pop_until(&mut self, end: u64) -> Option<Scheduled<T>> {
        while self.today.is_empty() {
            if !self.turn() {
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
    fn turn(&mut self) -> bool {
        match self.next_open() {
            Some(day) => {
                self.day = day;
                let place = place(day);
                self.filled[place / 64] &= !(1 << (place % 64));
                let events = std::mem::take(&mut self.open[place]);
                self.spare.push(std::mem::replace(&mut self.today, events));
            }
            None => {
                let Some((day, things)) = self.later.pop_first() else {
                    return false;
                };
                self.day = day;
                self.today = things;
            }
        }
        self.today
            .sort_unstable_by_key(|scheduled| std::cmp::Reverse(scheduled.key()));
        while let Some(entry) = self.later.first_entry()
            && *entry.key() < self.day + DAYS as u64
        {
            let (day, mut things) = entry.remove_entry();
            self.open(day).append(&mut things);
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
        let from = |word: usize, mask: u64| {
            let bits = self.filled[word] & mask;
            (bits != 0).then(|| word * 64 + bits.trailing_zeros() as usize)
        };
        let (word, bit) = (first / 64, first % 64);
        let found = from(word, u64::MAX << bit)
            .or_else(|| (1..WORDS).find_map(|step| from((word + step) % WORDS, u64::MAX)))
            .or_else(|| from(word, (1 << bit) - 1))?;
        Some(self.day + 1 + ((found + DAYS - first) % DAYS) as u64)
    }
}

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
            let (mut queue, mut plain) = (Queue::default(), Plain::default());
            let mut now = 0;
            for number in 0..2_000_u64 {
                for _ in 0..draw.below(3) {
                    let most = [1_000, 2_000_000, 900_000_000, 40_000_000_000][draw.index(4)];
                    let at = now + draw.below(most);
                    plain.0.push((at, queue.order));
                    queue.push(at, queue.order);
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
                    let (one, other) = (queue.pop_until(end), plain.pop_until(end));
                    assert_eq!(
                        one.as_ref().map(Scheduled::key),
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

use villein_testing::{Random, repetitions};

use super::*;
use crate::commands::check::tag::Health;

const GRACE: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(500);

/// A roster with an agent `lb`, and servers `web1`, `web2`, … on other hosts.
struct Bench {
    roster: Roster,
    now: Time,
    /// The agent's member list. `None` while the agent is down.
    view: Option<Vec<Sighting>>,
    /// The members that answer pings.
    reachable: BTreeSet<Name>,
    pruned: BTreeSet<Name>,
    list: Option<Vec<Member>>,
    /// The members of each ping.
    pings: Vec<Vec<Name>>,
}

fn name(number: usize) -> Name {
    format!("web{number}").into()
}

fn server(number: usize) -> Sighting {
    let addr = format!("10.0.1.{number}:7946");
    Sighting {
        member: Member::example(&format!("web{number}"), &addr, &[]),
        status: Status::Alive,
        is_selected: true,
        is_agent: false,
    }
}

fn agent(addr: &str) -> Sighting {
    Sighting {
        member: Member::example("lb", addr, &[]),
        status: Status::Alive,
        is_selected: false,
        is_agent: true,
    }
}

impl Bench {
    fn starting(servers: usize, first_list: FirstList, seed: usize) -> Self {
        let view = (1..=servers).map(server).chain([agent("10.0.0.1:7946")]);
        Self {
            roster: Roster::new(GRACE, first_list, seed),
            now: Time::ZERO,
            view: Some(view.collect()),
            reachable: (1..=servers).map(name).collect(),
            pruned: BTreeSet::new(),
            list: None,
            pings: Vec::new(),
        }
    }

    fn running(servers: usize) -> Self {
        let mut bench = Self::starting(servers, FirstList::AfterGrace, 0);
        bench.run(12);
        bench.pings.clear();
        bench
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        if let Some(view) = &self.view {
            let pruned = std::mem::take(&mut self.pruned);
            self.roster.on_members(self.now, view, &pruned);
            if self.roster.next_ping().is_some_and(|at| at <= self.now) {
                let mut names = self.roster.start_ping(self.now);
                self.pings.push(names.clone());
                names.retain(|name| self.reachable.contains(name));
                self.roster.on_answers(names);
                self.roster.on_members(self.now, view, &BTreeSet::new());
            }
        } else {
            self.roster.on_agent_lost();
        }
        if let Some(list) = self.roster.take_list(self.now) {
            self.list = Some(list);
        }
    }

    /// Lets time pass, and returns the names in the list.
    fn run(&mut self, seconds: u32) -> String {
        (0..2 * seconds).for_each(|_| self.step());
        let Some(list) = &self.list else {
            return "no list".into();
        };
        Vec::from_iter(list.iter().map(|it| String::from_utf8_lossy(&it.name))).join(" ")
    }

    fn is_listed(&self, number: usize) -> bool {
        let mut list = self.list.iter().flatten();
        list.any(|it| it.name == name(number))
    }

    /// Changes what the agent knows of a server. With `Status::None` it knows nothing.
    fn show(&mut self, number: usize, status: Status) {
        self.replace(Sighting {
            status,
            ..server(number)
        });
    }

    fn replace(&mut self, sighting: Sighting) {
        if let Some(view) = &mut self.view {
            view.retain(|it| it.member.name != sighting.member.name);
            view.extend((sighting.status != Status::None).then_some(sighting));
        }
    }

    /// Like [`Self::show`], and the server answers exactly if it is alive.
    fn set(&mut self, number: usize, status: Status) {
        self.show(number, status);
        self.reachable.remove(&name(number));
        self.reachable
            .extend((status == Status::Alive).then(|| name(number)));
    }
}

#[test]
fn live_members_count_at_once_without_pings() {
    let mut bench = Bench::running(1);
    bench.reachable.clear();
    bench.show(2, Status::Alive);
    let mut moved = server(1);
    moved.member.addr.set_port(1);
    bench.replace(moved);
    assert_eq!(bench.run(1), "web1 web2");
    assert_eq!(bench.list.as_ref().unwrap()[0].addr.port(), 1);
    for (number, status) in [(1, Status::Alive), (2, Status::Left)] {
        bench.replace(Sighting {
            status,
            is_selected: false,
            ..server(number)
        });
    }
    assert_eq!(bench.run(1), "");
    assert!(bench.pings.is_empty());
}

#[test]
fn a_failed_member_goes_at_once_and_one_that_left_after_the_grace() {
    let mut bench = Bench::running(3);
    bench.set(1, Status::Failed);
    bench.set(2, Status::Leaving);
    assert_eq!(bench.run(1), "web2 web3");
    bench.set(2, Status::Left);
    assert_eq!(bench.run(9), "web2 web3");
    assert_eq!(bench.run(1), "web3");
}

#[test]
fn an_earlier_answer_removes_nobody() {
    let mut bench = Bench::running(3);
    bench.set(1, Status::Failed);
    bench.step();
    bench.reachable.clear();
    bench.set(2, Status::Failed);
    assert_eq!(bench.run(60), "web2 web3");
}

#[test]
fn the_last_member_stays_until_it_is_pruned() {
    let mut bench = Bench::running(1);
    for status in [Status::Failed, Status::None] {
        bench.set(1, status);
        assert_eq!(bench.run(60), "web1");
    }
    bench.pruned.insert(name(1));
    assert_eq!(bench.run(1), "");
}

#[test]
fn a_held_member_goes_when_a_live_one_has_its_address() {
    let mut bench = Bench::running(1);
    bench.set(1, Status::None);
    for (addr, status, listed) in [
        ("10.0.1.1:7947", Status::Alive, "web1"),
        ("10.0.1.1:7946", Status::Failed, "web1"),
        ("10.0.1.1:7946", Status::Alive, ""),
    ] {
        bench.replace(Sighting {
            member: Member::example("db", addr, &[]),
            status,
            is_selected: false,
            is_agent: false,
        });
        assert_eq!(bench.run(20), listed);
    }
}

#[test]
fn a_member_that_loses_the_tag_of_its_check_keeps_the_result_for_the_grace() {
    let mut bench = Bench::running(1);
    let health = |bench: &Bench| bench.list.as_ref().unwrap()[0].health;
    for _ in 0..2 {
        let mut failing = server(1);
        failing.member.health = Some(Health::Failing);
        bench.replace(failing);
        bench.run(60);
        bench.show(1, Status::Alive);
        bench.run(10);
        assert_eq!(health(&bench), Some(Health::Failing));
    }
    bench.run(1);
    assert_eq!(health(&bench), None);
}

#[test]
fn the_expiry_of_forget_after_is_no_prune() {
    for (left_for, listed) in [(5, ""), (20, "web1")] {
        let mut bench = Bench::running(1);
        bench.reachable.clear();
        let member = Member::example("web1", "10.0.1.1:7946", &[("forget_after", "20s")]);
        let status = Status::Left;
        bench.replace(Sighting {
            member,
            status,
            ..server(1)
        });
        bench.run(left_for);
        bench.show(1, Status::None);
        bench.pruned.insert(name(1));
        assert_eq!(bench.run(1), listed);
    }
}

#[test]
fn a_late_prune_does_not_remove_a_member_that_is_back() {
    let mut bench = Bench::running(1);
    bench.pruned.insert(name(1));
    bench.step();
    assert!(bench.is_listed(1));
}

#[test]
fn a_hold_lasts_until_witnesses_have_answered_without_a_break() {
    let mut bench = Bench::running(2);
    (1..=2).for_each(|number| bench.set(number, Status::Failed));
    bench.run(30);
    bench.set(1, Status::Alive);
    bench.run(8);
    bench.reachable.clear();
    bench.run(1);
    bench.set(1, Status::Alive);
    assert_eq!(bench.run(10), "web1 web2");
    assert_eq!(bench.run(1), "web1");
}

#[test]
fn time_in_which_the_watcher_was_frozen_does_not_count_as_answered() {
    let mut bench = Bench::starting(2, FirstList::AfterGrace, 0);
    bench.run(2);
    bench.now = bench.now + 6 * GRACE;
    assert_eq!(bench.run(9), "no list");
    assert_eq!(bench.run(2), "web1 web2");
}

#[test]
fn losing_the_agent_starts_a_hold_that_ends_when_nobody_is_missing() {
    let mut bench = Bench::running(3);
    let view = bench.view.take();
    bench.run(1);
    bench.view = view;
    bench.show(3, Status::None);
    assert_eq!(bench.run(9), "web1 web2 web3");
    bench.show(3, Status::Alive);
    bench.step();
    bench.set(1, Status::Failed);
    assert_eq!(bench.run(1), "web2 web3");
}

#[test]
fn only_a_missing_file_gets_its_first_list_early() {
    for (first_list, has_witness, seconds) in [
        (FirstList::AfterGrace, true, Some(11)),
        (FirstList::AfterGrace, false, None),
        (FirstList::AtFirstAnswer, true, Some(1)),
        (FirstList::AtFirstAnswer, false, None),
        (FirstList::AtFirstAnswerOrAfterGrace, true, Some(1)),
        (FirstList::AtFirstAnswerOrAfterGrace, false, Some(10)),
    ] {
        let mut bench = Bench::starting(1, first_list, 0);
        bench.reachable.retain(|_| has_witness);
        let listed_at = (1..60).find(|_| bench.run(1) == "web1");
        assert_eq!(listed_at, seconds, "{first_list:?} {has_witness}");
    }
}

#[test]
fn a_member_that_restarts_while_the_watcher_starts_is_in_the_first_list() {
    let mut bench = Bench::starting(2, FirstList::AfterGrace, 0);
    bench.run(9);
    bench.set(2, Status::Left);
    assert_eq!(bench.run(2), "web1 web2");
}

#[test]
fn witnesses_are_selected_and_on_another_host_except_on_localhost() {
    for (own, other, is_selected, is_witness) in [
        ("10.0.0.1:1", "10.0.0.2:1", true, true),
        ("10.0.0.1:1", "10.0.0.2:1", false, false),
        ("10.0.0.1:1", "10.0.0.1:2", true, false),
        ("127.0.1.1:1", "127.0.1.1:2", true, false),
        ("127.0.0.1:1", "127.0.0.1:2", true, true),
        ("[::1]:1", "[::1]:2", true, true),
    ] {
        let mut view = [agent(own), server(1)];
        view[0].is_selected = true;
        view[1].member.addr = other.parse().unwrap();
        view[1].is_selected = is_selected;
        let wanted = Vec::from_iter(is_witness.then(|| name(1)));
        assert_eq!(candidates(&view), wanted, "{own} {other}");
    }
}

#[test]
fn watchers_ping_three_members_a_second_and_spread_their_pings() {
    let mut pinged = BTreeMap::<Name, usize>::new();
    for seed in 0..90 {
        let mut bench = Bench::starting(30, FirstList::AfterGrace, seed);
        bench.run(20);
        assert_eq!(bench.pings.len(), 11);
        assert!(bench.pings.iter().all(|names| names.len() == 3));
        for name in bench.pings.concat() {
            *pinged.entry(name).or_default() += 1;
        }
    }
    assert!(pinged.values().all(|&count| count == 99), "{pinged:?}");
}

#[test]
fn a_rack_of_neighbouring_names_does_not_contain_all_witnesses() {
    for seed in 0..27 {
        let mut bench = Bench::starting(9, FirstList::AfterGrace, seed);
        bench.run(12);
        bench
            .reachable
            .retain(|it| !(name(3)..=name(7)).contains(it));
        bench.set(3, Status::Failed);
        bench.run(1);
        assert!(!bench.is_listed(3), "{seed}");
    }
}

#[test]
fn one_witness_among_many_dead_members_is_found_and_kept() {
    let mut bench = Bench::starting(30, FirstList::AfterGrace, 0);
    bench.reachable = [name(17)].into();
    assert_ne!(bench.run(21), "no list");
}

/// Random incidents, during which no serving server may be missing from the list.
struct Incidents {
    bench: Bench,
    random: Random,
    /// The servers whose application runs, whatever their agent does.
    serving: BTreeSet<usize>,
    seed: u64,
}

const SERVERS: usize = 6;

impl Incidents {
    /// Lets a random number of steps pass.
    fn wait(&mut self, steps: std::ops::Range<u64>) {
        for _ in 0..self.random.within(steps) {
            self.bench.step();
            for &number in &self.serving {
                let (seed, now) = (self.seed, self.bench.now);
                assert!(self.bench.is_listed(number), "seed {seed}, {now:?}");
            }
        }
    }

    /// Gives the serving servers a status one after the other, in a random order.
    fn set_each(&mut self, status: Status, pause: std::ops::Range<u64>) {
        let mut numbers = Vec::from_iter(self.serving.iter().copied());
        while !numbers.is_empty() {
            let number = numbers.swap_remove(self.random.below(numbers.len()));
            self.bench.set(number, status);
            self.wait(pause.clone());
        }
    }

    fn restart_agent(&mut self) {
        self.bench.view = None;
        self.wait(1..30);
        self.bench.view = Some(vec![agent("10.0.0.1:7946")]);
        self.wait(0..30);
    }

    fn happen(&mut self) {
        let number = 1 + self.random.below(SERVERS);
        match self.random.below(6) {
            // The balancer is cut off. Its agent gives up, and may forget everybody or restart.
            0 => {
                self.bench.reachable.clear();
                self.set_each(Status::Failed, 0..8);
                self.wait(2..40);
                match self.random.below(3) {
                    0 => self.set_each(Status::None, 0..3),
                    1 => self.restart_agent(),
                    _ => {}
                }
                self.set_each(Status::Alive, 0..4);
            }
            1 => {
                self.restart_agent();
                self.set_each(Status::Alive, 0..4);
            }
            // All servers' agents stop, for any time.
            2 => {
                self.set_each(Status::Left, 0..4);
                self.wait(1..60);
                self.set_each(Status::Alive, 0..4);
            }
            3 if self.serving.contains(&number) => {
                self.bench.set(number, Status::Left);
                self.wait(0..20);
                self.bench.set(number, Status::Alive);
            }
            4 if self.serving.len() > 1 => {
                self.serving.remove(&number);
                self.bench.set(number, Status::Failed);
            }
            _ => {
                self.serving.insert(number);
                self.bench.set(number, Status::Alive);
            }
        }
        self.wait(1..6);
    }
}

#[test]
fn random_incidents_remove_all_dead_servers_and_no_serving_one() {
    for seed in repetitions(10, 0..100) {
        let mut incidents = Incidents {
            bench: Bench::running(SERVERS),
            random: Random::new(seed),
            serving: (1..=SERVERS).collect(),
            seed,
        };
        (0..12).for_each(|_| incidents.happen());
        incidents.wait(24..25);
        let listed = (1..=SERVERS).filter(|&it| incidents.bench.is_listed(it));
        assert_eq!(BTreeSet::from_iter(listed), incidents.serving, "{seed}");
    }
}

//! The sizes of the table, its lookups and its revision.

use super::*;
use crate::base::rng::{Purpose, Rng, Seed};
use alloc::format;

fn identity(number: usize) -> Arc<Identity> {
    let name = Name::from(format!("n{number}").as_str());
    let addr = GossipAddr::from_bytes(&[127, 0, 0, 1], 7946).expect("4 bytes");
    Arc::new(Identity::new(name, addr))
}

/// Makes a table that has only the node itself.
fn lone(bounds: Bounds) -> Table {
    let mut table = Table::new(HashKey(1, 2), identity(0), Time::ZERO, bounds);
    table.set_state(table.me(), Some(SwimState::Alive), Time::ZERO);
    table
}

/// Makes a table of `count` live members.
fn table(count: usize) -> Table {
    let mut rng = Rng::new(Seed::simulated(1));
    let mut table = lone(Bounds::default());
    for number in 1..count {
        let slot = table
            .insert(identity(number), Time::ZERO)
            .expect("there is room");
        table.set_state(slot, Some(SwimState::Alive), Time::ZERO);
        table.probe_order.insert(slot, &mut rng);
    }
    table
}

#[test]
fn memory_per_member_is_bounded() {
    // At each of these sizes a list or the index has just grown, so its spare capacity is
    // largest.
    for count in [1_026, 1_793, 2_050, 3_585, 4_098, 7_169, 8_194, 10_000] {
        let mut table = table(count);
        let entries = table.lookup.entry_bytes();
        let slots =
            table.live.capacity() + table.dead.capacity() + table.probe_order.take().capacity();
        let lists = slots * size_of::<Slot>() + table.lookup.index_bytes();
        assert!(
            entries <= 48 * count,
            "{count} members: {entries} bytes of entries"
        );
        assert!(
            lists <= 32 * count,
            "{count} members: {lists} bytes of lists"
        );
    }
}

#[test]
fn small_draw_does_not_scan_the_table() {
    let table = table(1_000);
    let mut rng = Rng::new(Seed::simulated(1));
    for count in [0, 1] {
        let visits = core::cell::Cell::new(0);
        Draw::live(Purpose::IndirectProbe, count).among(&table, &mut rng, |_, _| {
            visits.set(visits.get() + 1);
            true
        });
        assert_eq!(visits.get(), count);
    }
}

/// Gives a member another address.
fn relocate(table: &mut Table, slot: Slot, addr: GossipAddr) {
    let name = table.find(slot).expect("it is there").name().clone();
    table.set_identity(slot, Arc::new(Identity::new(name, addr)));
}

#[test]
fn members_are_found_at_their_current_address_in_either_form() {
    let mut table = table(200);
    let addr = core::net::SocketAddr::from(([10, 0, 0, 1], 7946));
    let short = addr.into();
    let long = GossipAddr::in_16_bytes(addr);
    let at = |table: &Table, addr| Vec::from_iter(table.at(addr).map(|(slot, _)| slot.0));
    relocate(&mut table, Slot(199), short);
    relocate(&mut table, Slot(64), long);
    assert_eq!(at(&table, short), [64, 199]);
    assert_eq!(at(&table, long), [64, 199]);
    assert_eq!(at(&table, table.own().identity.addr).len(), 198);
    table.set_state(Slot(64), None, Time::ZERO);
    table.expire_tombstones(Time::from_millis(1));
    assert_eq!(at(&table, short), [199]);
    assert_eq!(table.check(), Ok(()));
}

#[test]
fn proven_draw_equals_filtered_draw() {
    let mut table = table(1_000);
    let addr = table.own().identity.addr;
    for slot in [999, 3, 500, 7, 8, 9, 10].map(Slot) {
        table.prove(slot, addr);
    }
    table.set_state(Slot(7), Some(SwimState::Dead), Time::ZERO);
    table.set_state(Slot(8), Some(SwimState::Left), Time::ZERO);
    relocate(
        &mut table,
        Slot(9),
        GossipAddr::from_bytes(&[10; 4], 1).expect("4 bytes"),
    );
    assert_eq!(table.check(), Ok(()));
    for (seed, with_dead) in (0..20).zip([false, true].into_iter().cycle()) {
        let draw = |only_proven| {
            let draw = Draw {
                with_dead,
                only_proven,
                ..Draw::live(Purpose::IndirectProbe, 9)
            };
            let eligible = |_, member: &Member| only_proven || member.is_proven;
            draw.among(&table, &mut Rng::new(Seed::simulated(seed)), eligible)
        };
        assert_eq!(draw(true), draw(false));
        assert_eq!(draw(true).len(), 4 + usize::from(with_dead));
    }
}

#[test]
fn every_change_of_an_entry_changes_the_revision() {
    const SLOT: Slot = Slot(1);
    let changes: [fn(&mut Table); 8] = [
        |table| table.own_mut().status_ltime.0 += 1,
        |table| table.set_native(SLOT, true),
        |table| table.set_status(SLOT, Status::Failed, Time::ZERO),
        |table| table.set_state(SLOT, None, Time::ZERO),
        |table| table.set_status(SLOT, Status::None, Time::ZERO),
        |table| table.expire_tombstones(Time::from_millis(1)),
        |table| _ = table.insert(Arc::clone(&table.own().identity), Time::ZERO),
        |table| _ = table.insert(Arc::clone(&table.own().identity), Time::ZERO),
    ];
    let mut table = table(3);
    for (number, change) in changes.iter().enumerate() {
        let before = table.revision();
        change(&mut table);
        assert_ne!(table.revision(), before, "change {number}");
    }
}

#[test]
fn identity_stays_small() {
    assert!(
        size_of::<Identity>() <= 80,
        "{} bytes",
        size_of::<Identity>()
    );
}

/// Adds a member and marks it as dead and then as forgotten at `at`. Returns `None` if the table is
/// full.
fn forgotten(table: &mut Table, number: usize, at: Time) -> Option<Slot> {
    let slot = table.insert(identity(number), at)?;
    table.set_state(slot, Some(SwimState::Dead), at);
    table.set_state(slot, None, at);
    Some(slot)
}

#[test]
fn a_full_member_table_takes_nobody_in_but_in_the_place_of_a_forgotten_one() {
    let mut table = lone(Bounds {
        members: 100,
        tombstones: 10,
    });
    for number in 1..99 {
        let slot = table
            .insert(identity(number), Time::ZERO)
            .expect("there is room");
        table.set_state(slot, Some(SwimState::Alive), Time::ZERO);
    }
    forgotten(&mut table, 99, Time::ZERO).expect("there is room");
    let slot = table
        .insert(identity(100), Time::ZERO)
        .expect("the forgotten one makes room");
    assert_eq!(
        (
            table.tombstones.take_evicted(),
            table.slot(&identity(99).name)
        ),
        (1, None)
    );
    table.set_state(slot, Some(SwimState::Alive), Time::ZERO);
    assert_eq!(
        (table.known(), table.insert(identity(101), Time::ZERO)),
        (100, None)
    );
    table.check().expect("the invariants hold");
    table.set_state(slot, Some(SwimState::Dead), Time::ZERO);
    table.set_state(slot, None, Time::ZERO);
    assert!(
        table.insert(identity(101), Time::ZERO).is_some(),
        "who is forgotten makes room"
    );
}

#[test]
fn one_more_forgotten_member_than_the_bound_costs_the_oldest() {
    let mut table = lone(Bounds::default());
    for number in 1..=limits::TOMBSTONES_MAX {
        forgotten(&mut table, number, Time::from_millis(number as u64));
    }
    assert_eq!(table.tombstones.take_evicted(), 0);
    assert!(table.slot(&identity(1).name).is_some());
    let beyond = limits::TOMBSTONES_MAX + 1;
    forgotten(&mut table, beyond, Time::from_millis(beyond as u64));
    assert_eq!(
        (
            table.tombstones.take_evicted(),
            table.slot(&identity(1).name)
        ),
        (1, None)
    );
    assert!(
        table.slot(&identity(2).name).is_some() && table.slot(&identity(beyond).name).is_some()
    );
    table.check().expect("the invariants hold");
}

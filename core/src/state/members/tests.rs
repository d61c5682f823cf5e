//! The sizes of the table, its lookups and its revision.

use super::*;
use crate::base::rng::Seed;
use alloc::format;

/// Makes a table of `count` live members.
fn table(count: usize) -> Table {
    let identity = |number: usize| {
        let name = Name::from(format!("n{number}").as_str());
        let addr = GossipAddr::from_bytes(&[127, 0, 0, 1], 7946).expect("4 bytes");
        Arc::new(Identity::new(name, addr))
    };
    let mut rng = Rng::new(Seed::simulated(1));
    let mut table = Table::new(HashKey(1, 2), identity(0), Time::ZERO, Bounds::default());
    table.set_state(table.me(), Some(SwimState::Alive), Time::ZERO);
    for number in 1..count {
        let slot = table
            .insert(identity(number), Time::ZERO)
            .expect("there is room");
        table.set_state(slot, Some(SwimState::Alive), Time::ZERO);
        table.probe_order.insert(slot, &mut rng);
    }
    table
}

/// Returns the bytes of the entries, and those of the lists and the index including their spare
/// capacity.
fn bytes(mut table: Table) -> (usize, usize) {
    let entries = table
        .chunks
        .iter()
        .map(|chunk| chunk.len() * size_of::<Option<Member>>())
        .sum();
    let slots = table.live.capacity() + table.dead.capacity() + table.probe_order.take().capacity();
    (
        entries,
        slots * size_of::<Slot>() + table.index.allocation_size(),
    )
}

#[test]
fn a_member_costs_48_bytes_and_its_places_in_the_lists_at_most_32() {
    // At each of these sizes a list or the index has just grown, so its spare capacity is
    // largest.
    for count in [1_026, 1_793, 2_050, 3_585, 4_098, 7_169, 8_194, 10_000] {
        let table = table(count);
        let (entries, lists) = bytes(table);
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
fn a_draw_of_few_members_looks_at_no_others() {
    let (table, mut rng) = (table(1_000), Rng::new(Seed::simulated(1)));
    for count in [0, 1] {
        let looks = core::cell::Cell::new(0);
        table.draw(&mut rng, Purpose::Helpers, count, false, |_, _| {
            looks.set(looks.get() + 1);
            true
        });
        assert_eq!(looks.get(), count);
    }
}

#[test]
fn a_guess_never_changes_the_result_of_a_lookup() {
    let mut table = table(300);
    let names = ["n7", "n299", "unknown"].map(Name::from);
    let mut guesses = Vec::new();
    table.guess(names.iter().map(Some).chain([None]), &mut guesses);
    assert_eq!(guesses.len(), 4);
    for guess in &guesses {
        table.prefer(Some(guess));
        let slots = names.each_ref().map(|name| table.slot(name));
        assert_eq!(slots, [Some(Slot(7)), Some(Slot(299)), None]);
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
        |table| table.retire(Time::from_millis(1)),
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
fn the_text_of_a_member_is_kept_once_and_small() {
    assert!(
        size_of::<Identity>() <= 80,
        "{} bytes",
        size_of::<Identity>()
    );
}

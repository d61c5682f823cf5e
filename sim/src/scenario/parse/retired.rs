//! Reads the keys that only the files of earlier releases have. No error message offers them.

use super::read::{Parsed, Table};
use crate::scenario::Doubt;

/// Returns `true` if `[run]` has the key `edition`, which marks a file of release 0.2.5 to 0.2.7.
pub(super) fn edition(run: &Table<'_>) -> Parsed<bool> {
    let Some(value) = run.take_unlisted("edition") else {
        return Ok(false);
    };
    let number = value
        .number(1, 2)
        .map_err(|_| value.error("edition is obsolete, and can only be 1 or 2; delete the key"));
    run.recover(number)?;
    Ok(true)
}

/// Accepts `events_await_join`, which made a node do what every node now does.
pub(super) fn events_await_join(table: &Table<'_>) -> Parsed<()> {
    if let Some(value) = table.take_unlisted("events_await_join")
        && table.recover(value.flag())? == Some(false)
    {
        value.warn(Doubt::EventsAlwaysWait);
    }
    Ok(())
}

//! Coalescing of member events (protocol.md 2.11), so that a burst of changes runs each handler
//! once instead of once per member.
//!
//! The first event opens a window, which closes after `period`, or after `quiet` without an event.
//! Only each member's latest event is reported. An update is always reported. Any other event is
//! dropped if its kind is the one that was last reported for the member.
//!
//! In Serf, these rules hide or repeat changes. There are three exceptions here (U-29):
//! - An update does not replace a join that handlers have not seen. Both are reported.
//! - A join of a member that handlers consider present is dropped, also after an update. If its
//!   tags or versions have changed, it is reported as an update.
//! - A member that came back at a new address is first reported as failed or left at the old
//!   address, if handlers still consider it present there.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::event::{Event, MemberEventKind, MemberInfo, Status};
use crate::base::types::Name;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

/// The events of the open window.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Coalescer {
    pending: BTreeMap<Name, Pending>,
}

/// What has happened to one member in the open window.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Pending {
    /// The kind of the member's latest event.
    kind: MemberEventKind,
    /// Set if the member joined in this window, and only updates have followed.
    joined: bool,
    /// Set if tags or versions have changed in this window. A repeated join is then reported as an
    /// update instead of being dropped.
    changed: bool,
    info: MemberInfo,
    /// The member at its old address, if it had failed or left there and came back at a new one in
    /// this window.
    moved: Option<Box<MemberInfo>>,
}

/// What handlers are told about one member when the window closes.
enum Change {
    Nothing,
    One(MemberEventKind),
    JoinThenUpdate,
}

impl Pending {
    /// Decides what to report, given the kind that was `last` reported for the member.
    fn report(&self, last: Option<MemberEventKind>) -> Change {
        if self.kind == MemberEventKind::Update {
            if self.joined && !is_present(last) {
                Change::JoinThenUpdate
            } else {
                Change::One(MemberEventKind::Update)
            }
        } else if self.kind == MemberEventKind::Join && is_present(last) {
            if self.changed {
                Change::One(MemberEventKind::Update)
            } else {
                Change::Nothing
            }
        } else if last != Some(self.kind) {
            Change::One(self.kind)
        } else {
            Change::Nothing
        }
    }

    /// Returns the value of `moved` after a further event, which shows the member as `next`.
    fn into_moved(self, next: &MemberInfo) -> Option<Box<MemberInfo>> {
        // If the member moves again, keep its first address, which is the one that handlers know.
        if self.moved.is_some() {
            return self.moved;
        }
        let is_gone = matches!(self.kind, MemberEventKind::Leave | MemberEventKind::Failed);
        if is_gone && !self.info.addr.is_same(next.addr) {
            Some(Box::new(self.info))
        } else {
            None
        }
    }
}

/// Returns `true` if handlers consider a member present after its `last` reported event.
const fn is_present(last: Option<MemberEventKind>) -> bool {
    matches!(last, Some(MemberEventKind::Join | MemberEventKind::Update))
}

impl Coalescer {
    pub(in crate::serf) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Adds a member event. The first event opens the window, and each event restarts the quiet
    /// period.
    pub(in crate::serf) fn add(
        &mut self,
        ctx: &mut Ctx<'_>,
        kind: MemberEventKind,
        info: MemberInfo,
    ) {
        let Some(windows) = ctx.config.serf.coalesce else {
            return;
        };
        ctx.arm_if_idle(Timer::CoalescePeriod, ctx.now + windows.period);
        ctx.arm_in(Timer::CoalesceQuiet, windows.quiet);
        let before = self.pending.remove(&info.name);
        let joined = match kind {
            MemberEventKind::Join => true,
            MemberEventKind::Update => before.as_ref().is_some_and(|pending| pending.joined),
            MemberEventKind::Leave | MemberEventKind::Failed | MemberEventKind::Reap => false,
        };
        let changed = kind == MemberEventKind::Update
            || before.as_ref().is_some_and(|before| {
                before.changed
                    || before.info.meta != info.meta
                    || before.info.versions != info.versions
            });
        let moved = before.and_then(|before| before.into_moved(&info));
        self.pending.insert(
            info.name.clone(),
            Pending {
                kind,
                joined,
                changed,
                info,
                moved,
            },
        );
    }

    /// Closes the window and emits one event per kind, in a fixed order, with members sorted by
    /// name (D-04).
    pub(in crate::serf) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        ctx.timers.disarm(Timer::CoalescePeriod);
        ctx.timers.disarm(Timer::CoalesceQuiet);
        let mut kinds: BTreeMap<MemberEventKind, Vec<MemberInfo>> = BTreeMap::new();
        let mut moved: BTreeMap<MemberEventKind, Vec<MemberInfo>> = BTreeMap::new();
        for (name, mut pending) in core::mem::take(&mut self.pending) {
            let slot = ctx.table.slot(&name);
            let mut last = slot
                .and_then(|slot| ctx.table.find(slot))
                .and_then(|member| member.last_event);
            if let Some(old) = pending.moved.take()
                && is_present(last)
            {
                let kind = if old.status == Status::Left {
                    MemberEventKind::Leave
                } else {
                    MemberEventKind::Failed
                };
                moved.entry(kind).or_default().push(*old);
                last = Some(kind);
            }
            let mut push = |kind, info| kinds.entry(kind).or_default().push(info);
            match pending.report(last) {
                Change::Nothing => (),
                Change::One(kind) => {
                    push(kind, pending.info);
                    last = Some(kind);
                }
                Change::JoinThenUpdate => {
                    push(MemberEventKind::Join, pending.info.clone());
                    push(MemberEventKind::Update, pending.info);
                    last = Some(MemberEventKind::Update);
                }
            }
            if let Some(member) = slot.and_then(|slot| ctx.table.find_mut(slot)) {
                member.last_event = last;
            }
        }
        // Emit the events at old addresses first. As part of `kinds` they would follow the joins,
        // and handlers would end up considering the moved members gone.
        for (kind, members) in moved.into_iter().chain(kinds) {
            ctx.emit(Event::Members { kind, members });
        }
    }
}

#[cfg(feature = "record")]
impl Coalescer {
    /// Returns the latest event of each member in the open window.
    pub(in crate::serf) fn save(&self) -> Vec<(MemberEventKind, MemberInfo)> {
        let pending = self.pending.values();
        pending.map(|held| (held.kind, held.info.clone())).collect()
    }

    /// Opens a window with these events.
    pub(in crate::serf) fn load(
        &mut self,
        ctx: &mut Ctx<'_>,
        held: Vec<(MemberEventKind, MemberInfo)>,
    ) {
        for (kind, info) in held {
            // `save` keeps only each member's latest event, so a join that preceded an update is
            // lost. Add a join before every update. `flush` drops that join if handlers already
            // consider the member present.
            if kind == MemberEventKind::Update {
                self.add(ctx, MemberEventKind::Join, info.clone());
            }
            self.add(ctx, kind, info);
        }
    }
}

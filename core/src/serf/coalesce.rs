//! Event coalescing (protocol.md 2.11). The member changes of one window become one event per kind.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::event::{Event, MemberEventKind, MemberInfo};
use crate::base::sorted::SortedMap;
use crate::base::types::Name;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

/// The events of the open window.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Coalescer {
    pending: SortedMap<Name, Pending>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Pending {
    /// The latest kind.
    kind: MemberEventKind,
    /// Set if a join came before the update in this window (U-29).
    joined: bool,
    /// Set if tags or versions have changed in this window, so that a return is not skipped as a
    /// repeated join.
    changed: bool,
    info: MemberInfo,
    /// The member at its old address, if it had failed or left there and came back at a new one in
    /// this window.
    moved: Option<Box<MemberInfo>>,
}

impl Coalescer {
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Adds a member event. The first event opens the window, and each event restarts the quiet
    /// period.
    pub(super) fn add(&mut self, ctx: &mut Ctx<'_>, kind: MemberEventKind, info: MemberInfo) {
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
                    || (&before.info.meta, before.info.versions) != (&info.meta, info.versions)
            });
        // The first old address of the window is kept, because handlers have seen only that one.
        let moved = before.and_then(|before| {
            let is_gone = matches!(
                before.kind,
                MemberEventKind::Leave | MemberEventKind::Failed
            );
            before.moved.or_else(|| {
                (is_gone && !before.info.addr.is_same(info.addr)).then(|| before.info.into())
            })
        });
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
    /// name.
    ///
    /// A kind that was already reported last for a member is skipped, except for updates. A member
    /// that was gone for a moment and came back with other tags is reported as updated. A member
    /// that moved is first reported as failed at its old address, because scripts may have to
    /// remove that address.
    pub(super) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        ctx.timers.disarm(Timer::CoalescePeriod);
        ctx.timers.disarm(Timer::CoalesceQuiet);
        let mut kinds: SortedMap<MemberEventKind, Vec<MemberInfo>> = SortedMap::new();
        let mut moved = Vec::new();
        for (name, pending) in core::mem::take(&mut self.pending) {
            let slot = ctx.table.slot(&name);
            let mut last = slot
                .and_then(|slot| ctx.table.find(slot))
                .and_then(|member| member.last_event);
            if let Some(old) = pending
                .moved
                .filter(|_| matches!(last, Some(MemberEventKind::Join | MemberEventKind::Update)))
            {
                moved.push(*old);
                last = Some(MemberEventKind::Failed);
            }
            let is_repeated = last == Some(pending.kind);
            let returned_changed =
                is_repeated && pending.changed && pending.kind == MemberEventKind::Join;
            let kind = if returned_changed {
                MemberEventKind::Update
            } else {
                pending.kind
            };
            let update = kind == MemberEventKind::Update;
            let known = matches!(last, Some(MemberEventKind::Join | MemberEventKind::Update));
            // An update must not hide the join that came before it in this window (U-29).
            if update && pending.joined && !known {
                kinds
                    .get_or_insert_with(MemberEventKind::Join, Vec::new)
                    .push(pending.info.clone());
            }
            if update || !is_repeated {
                kinds.get_or_insert_with(kind, Vec::new).push(pending.info);
            }
            if let Some(member) = slot.and_then(|slot| ctx.table.find_mut(slot)) {
                member.last_event = Some(kind);
            }
        }
        let moved =
            Some((MemberEventKind::Failed, moved)).filter(|(_, members)| !members.is_empty());
        for (kind, members) in moved.into_iter().chain(kinds) {
            ctx.emit(Event::Members { kind, members });
        }
    }
}

#[cfg(feature = "record")]
impl Coalescer {
    /// Returns the latest event of each member in the open window.
    pub(super) fn save(&self) -> Vec<(MemberEventKind, MemberInfo)> {
        let pending = self.pending.values();
        pending.map(|held| (held.kind, held.info.clone())).collect()
    }

    /// Opens a window with these events.
    pub(super) fn load(&mut self, ctx: &mut Ctx<'_>, held: Vec<(MemberEventKind, MemberInfo)>) {
        for (kind, info) in held {
            // An update may have replaced a join. `flush` skips the join if it was reported.
            if kind == MemberEventKind::Update {
                self.add(ctx, MemberEventKind::Join, info.clone());
            }
            self.add(ctx, kind, info);
        }
    }
}

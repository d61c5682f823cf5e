//! Slow processors. Each input of a process takes some time there, and the others wait meanwhile.

use super::{Host, Hosts};
use crate::scenario::HostId;
use crate::units::Delay;
use crate::world::agenda::{Agenda, ProcessEvent};

/// A processor that is slow.
#[derive(Clone, Copy)]
pub(super) struct SlowCpu {
    /// Time that one input takes.
    cost: Delay,
    /// True time at which the current input is done.
    until: u64,
    /// Number of inputs that the process has read since it last looked at its timers.
    read: usize,
}

impl Host {
    pub(crate) const fn is_slow(&self) -> bool {
        self.cpu.is_some()
    }

    /// Returns `true` if a slow processor is still busy with an input.
    pub(crate) fn is_busy(&self, now: u64) -> bool {
        self.cpu.is_some_and(|cpu| now < cpu.until)
    }

    /// Returns `true` if the process reads its next input. After `turn` inputs in a row, or if none
    /// waits, it looks at its timers instead.
    pub(crate) fn reads_next(&mut self, turn: usize) -> bool {
        let has_input = self.drains_on();
        self.cpu.as_mut().is_some_and(|cpu| {
            cpu.read = if has_input && cpu.read < turn {
                cpu.read + 1
            } else {
                0
            };
            cpu.read > 0
        })
    }
}

impl Hosts<'_> {
    /// Sets the time that each input takes on a host. `None` makes it fast again.
    pub(crate) fn set_cpu(&mut self, host: HostId, cost: Option<Delay>, now: u64) {
        let state = &mut self.list[host.index()];
        let (until, read) = state.cpu.map_or((0, 0), |cpu| (cpu.until, cpu.read));
        state.cpu = cost.map(|cost| SlowCpu { cost, until, read });
        state.steady = now;
    }

    /// Begins the work on an input, if the processor is slow and the process runs. Returns `false`
    /// if not. The input is handled when the work is done.
    pub(crate) fn occupy(&mut self, host: HostId, agenda: &mut Agenda) -> bool {
        let state = &mut self.list[host.index()];
        let runs = state.runs();
        let Some(cpu) = state.cpu.as_mut().filter(|_| runs) else {
            return false;
        };
        let cost = cpu.cost.draw(&mut self.schedule);
        (cpu.until, state.draining) = (agenda.now().saturating_add(cost), true);
        agenda.push_for(host, cost, ProcessEvent::Drain);
        self.faults.slow_inputs += 1;
        true
    }
}

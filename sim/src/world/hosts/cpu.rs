//! Slow processors. Each input of a process takes some time there, and the others wait meanwhile.

use villein_core::Time;

use super::{Host, Hosts, Life};
use crate::scenario::HostId;
use crate::units::Delay;
use crate::world::schedule::{ProcessEvent, Schedule};

/// A processor that is slow.
#[derive(Clone, Copy)]
pub(super) struct SlowCpu {
    /// Time that one input takes.
    cost: Delay,
    /// True time at which the current input is done.
    busy_until: Time,
    /// Number of inputs that the process has read since it last looked at its timers.
    inputs_in_turn: usize,
}

impl Host {
    pub(crate) const fn is_slow(&self) -> bool {
        self.cpu.is_some()
    }

    /// Returns `true` if a slow processor is still busy with an input.
    pub(crate) fn is_busy(&self, now: Time) -> bool {
        self.cpu.is_some_and(|cpu| now < cpu.busy_until)
    }

    /// Returns `true` if the process reads its next input. After `turn` inputs in a row, or if none
    /// waits, it looks at its timers instead.
    pub(crate) fn reads_next(&mut self, turn: usize) -> bool {
        let has_input = self.drains_on();
        let Some(cpu) = &mut self.cpu else {
            return false;
        };
        if has_input && cpu.inputs_in_turn < turn {
            cpu.inputs_in_turn += 1;
            true
        } else {
            cpu.inputs_in_turn = 0;
            false
        }
    }
}

impl Hosts<'_> {
    /// Sets the time that each input takes on a host. `None` makes it fast again.
    pub(crate) fn set_cpu(&mut self, host: HostId, cost: Option<Delay>, now: Time) {
        let state = &mut self.list[host.index()];
        state.cpu = match (cost, state.cpu) {
            (None, _) => None,
            (Some(cost), Some(cpu)) => Some(SlowCpu { cost, ..cpu }),
            (Some(cost), None) => Some(SlowCpu {
                cost,
                busy_until: Time::ZERO,
                inputs_in_turn: 0,
            }),
        };
        state.steady_since = now;
    }

    /// Begins the work on an input, if the processor is slow and the process runs. Returns `false`
    /// if not. The input is handled when the work is done.
    pub(crate) fn occupy(&mut self, host: HostId, schedule: &mut Schedule) -> bool {
        let state = &mut self.list[host.index()];
        let (Life::Up(process), Some(cpu)) = (&mut state.life, &mut state.cpu) else {
            return false;
        };
        if process.paused {
            return false;
        }
        let cost = cpu.cost.draw(&mut self.timing);
        cpu.busy_until = schedule.now() + cost;
        process.draining = true;
        schedule.push_for(host, cost, ProcessEvent::Drain);
        self.faults.slow_inputs += 1;
        true
    }
}

"""Decides whether the simulator predicts a real run.

No seed repeats a real run, so the run is divided into facts, each of which some seed must have:

- An *outcome* is what one host saw of one subject after one step, or in its final view.
- A *time* is that of the first or the last change of one kind after a step. It must lie within the
  range of the seeds, give or take `TOLERANCE`.
"""

import bisect
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from simulated import Simulator
from traces import Entry, Layer, Trace, Views

TOLERANCE = 0.5
# The seeds that are tried before a time is skipped because no seed has it, and before a difference
# counts. More seeds tell a rare outcome from an impossible one.
SEEDS_FOR_TIMES, SEEDS_MAX = 20, 200
EXAMPLES = 3


class Place(NamedTuple):
    when: str
    host: str
    subject: str


@dataclass
class Facts:
    outcomes: dict[Place, str]
    times: dict[str, float] = field(default_factory=dict)


def facts_of_entries(entries: list[Entry], steps: list[float]) -> Facts:
    changes = defaultdict(list)
    times: dict[str, float] = {}
    for at, layer, host, subject, change in entries:
        start = steps[bisect.bisect(steps, at + 1e-9) - 1]
        after = f"{layer} after {start:g}s"
        when = f"{layer} in all" if layer == Layer.REPLY else after
        changes[Place(when, host, subject)].append(change)
        what = subject if layer == Layer.REPLY else change
        times.setdefault(f"{after}, first {what}", at - start)
        times[f"{after}, last {what}"] = at - start
    return Facts({place: "; ".join(it) for place, it in changes.items()}, times)


def facts_of_views(views: Views) -> Facts:
    places = [Place("final view", host, member) for host in views for member in views[host]]
    return Facts({it: views[it.host][it.subject] for it in places})


def differences(real: Facts, simulated: list[Facts]) -> list[str]:
    groups = defaultdict(list)
    # What the real run lacks is a difference only if all seeds have it, and so the first.
    for place in sorted(real.outcomes.keys() | simulated[0].outcomes.keys()):
        value = real.outcomes.get(place, "")
        if all(it.outcomes.get(place, "") != value for it in simulated):
            seen = Counter(it.outcomes.get(place, "") for it in simulated)
            usual = " or ".join(sorted(f"[{it}]" for it, _ in seen.most_common(2)))
            text = f"outcome: {place.when}: real [{value}], simulated {usual}"
            groups[text].append(f"{place.host}:{place.subject}")
    lines = [f"{it} at {', '.join(at[:EXAMPLES])} ({len(at)} in all)" for it, at in groups.items()]
    for what, time in real.times.items():
        times = sorted(it.times[what] for it in simulated if what in it.times)
        if times and not times[0] - TOLERANCE <= time <= times[-1] + TOLERANCE:
            span = f"{times[0]:.1f} to {times[-1]:.1f} in {len(times)} seeds"
            lines.append(f"time: {what}: real {time:.1f}, simulated {span}")
    return lines


class Seeds:
    """Simulates only as many seeds as it takes to explain the real runs."""

    def __init__(self, simulate: Callable[[int], Facts]) -> None:
        self.simulate = simulate
        self.known = [simulate(0)]

    def unexplained(self, real: Facts) -> list[str]:
        while True:
            lines = differences(real, self.known)
            has_times = not set(real.times).difference(*(it.times for it in self.known))
            is_explained = not lines and (has_times or len(self.known) >= SEEDS_FOR_TIMES)
            if is_explained or len(self.known) >= SEEDS_MAX:
                return lines
            self.known.append(self.simulate(len(self.known)))


class Prediction:
    """What the simulator says about one scenario."""

    def __init__(self, simulator: Simulator) -> None:
        steps = simulator.scenario.steps
        self.steps = sorted({0.0} | {it.at for it in steps if it.repetition == 0})
        self.timelines = Seeds(lambda seed: self.facts(simulator.entries(seed)))
        self.views = Seeds(lambda seed: facts_of_views(simulator.views(seed)))

    def facts(self, entries: list[Entry]) -> Facts:
        return facts_of_entries(entries, self.steps)

    def differences(self, trace: Trace) -> list[str]:
        during = self.timelines.unexplained(self.facts(trace.entries))
        return during + self.views.unexplained(facts_of_views(trace.views))

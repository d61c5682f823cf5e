"""Runs a scenario in the simulator, and reads from its reports what a real run observes."""

import json
import re
import subprocess

from scenario import FIXED_SETTINGS, Scenario, expand
from traces import Entry, Layer, Views, member_change

# The first word of a reply, and the verb of its step.
VERBS = {"force-leave": "force_leave", "keys": "key"}
VERBS |= {it: it for it in ("join", "leave", "tags", "query", "run")}


def result(verb: str, text: str) -> str | None:
    """Reduces a reply to what `commands.py` makes of a real one."""
    keys = r"\d+ of \d+ nodes answered(; \d+ keys on [\d, ]+ nodes)?"
    if found := re.match(rf"contacted \d+|refused|{keys}", text):
        return found[0]
    if found := re.match(r"(\d+) ack.*?(\d+) answer", text):
        return f"{found[1]} acks, {found[2]} answers"
    if verb == "key" and (found := re.match("done|failed", text)):
        return found[0]
    if verb == "run" and text.startswith("error"):
        return "refused"
    if verb == "run":
        return ", ".join(sorted(re.findall(r"(?:^|, )(\d+ [a-z-]+)", text)))
    return "done" if text in ("done", "set", "has left") else None


def names(text: str) -> list[str]:
    return [it for word in re.findall(r"(?:[^,\[]|\[.*?\])+", text) for it in expand(word)]


class Simulator:
    def __init__(self, program: str, scenario: Scenario, settings: list[str]) -> None:
        self.scenario = scenario
        self.overrides = [f"{key}={it}" for key, it in FIXED_SETTINGS.items() if scenario.sets(key)]
        # A simulation must not delay the real agents of other scenarios.
        self.command = ["nice", "-n19", program, "run", str(scenario.path), "--jobs=1"]
        self.command += [f"--set={it}" for it in ["plays=1", *self.overrides, *settings]]

    def report(self, seed: int, *flags: str) -> str:
        words = [*self.command, f"--seed={seed}", *flags]
        process = subprocess.run(words, capture_output=True, text=True)
        # Exit code 1 is an unmet expectation, which says nothing about the agreement.
        if process.returncode not in (0, 1) or not process.stdout:
            raise RuntimeError(process.stderr.strip() or "the simulator has printed no report")
        return process.stdout

    def entries(self, seed: int) -> list[Entry]:
        entries = []
        own = {it: it for it in self.scenario.names}
        for line in map(json.loads, self.report(seed, "--format=json", "--logs=info").splitlines()):
            at, kind = line["t_ns"] / 1e9, line["kind"]
            host, text = line.get("node", ""), line.get("text", "")
            if kind == "broken":
                raise RuntimeError(f"seed {seed} violates an invariant: {line['seen']}")
            elif kind == "step" and (found := re.match(r"restart (\S+)(?: as (\S+))?", text)):
                own |= {it: found[2] or it for it in names(found[1])}
            elif kind == "log" and (change := member_change(text)) and change[0] != own[host]:
                entries.append(Entry(at, Layer.LIST, host, *change))
            elif kind.startswith("member-"):
                event = kind.removeprefix("member-")
                entries.append(Entry(at, Layer.HANDLER, host, line["member"], event))
            elif kind == "heard":
                entries.append(Entry(at, Layer.HEARD, host, text, "heard"))
            elif kind == "shutdown":
                entries.append(Entry(at, Layer.EXIT, host, "", "shutdown"))
            elif kind == "reply" and (verb := VERBS.get(re.split("[ :]", text)[0])):
                if reply := result(verb, text.partition(": ")[2]):
                    entries.append(Entry(at, Layer.REPLY, host, verb, reply))
        return [it for it in entries if it.at < self.scenario.until]

    def views(self, seed: int) -> Views:
        report = self.report(seed, "--timeline=full", f"--from={self.scenario.until:f}s")
        lines = report.partition("final views\n")[2].partition("\n\n")[0]
        views: Views = {}
        for hosts, members, state in re.findall(r"^ +(\S+): (\S+) (.*)", lines, re.M):
            if (members, state) != ("not", "running"):
                for host in names(hosts):
                    views.setdefault(host, {}).update(dict.fromkeys(names(members), state))
        return views

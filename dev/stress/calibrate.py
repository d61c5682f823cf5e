#!/usr/bin/env python3
"""Plays the scenarios of scenarios/calibration/ with real agents, and stores when each expectation was met or broken.

    dev/stress/calibrate.py --serf /usr/bin/serf scenarios/calibration/*.toml

The times go to real.json beside the scenarios. The simulator's tests compare its model of HashiCorp's agent with them.
Takes four minutes for each scenario. Needs `ip`, `nft` and `nsenter`.
"""
import json
import multiprocessing
import os
import random
import re
import signal
import subprocess
import tempfile
import time
import tomllib

from villein.agent import Agent
from villein.lab import Lab, ip
from villein.namespace import enter_network_namespace
from villein.script import parser

# Seconds over which the agents start, so that their timers have random phases, and until the first push/pulls are over.
STAGGER, SETTLE = 30, 35
# Seconds between two looks at the member lists, and the longest time that one may take.
LOOK, LOOK_MAX = 0.2, 2


def seconds(text):
    return float(text.removesuffix("s"))


class Run:
    """One play of a scenario. Hosts are numbered from 1. It supports the keys that the calibration uses."""

    def __init__(self, arguments, scenario, folder):
        cluster = scenario["cluster"]
        self.names = cluster.get("nodes") or [f"n{number + 1}" for number in range(cluster["count"])]
        self.lab, self.scenario, self.ended = Lab(arguments, folder, len(self.names)), scenario, set()

    def hosts(self, words):
        found = []
        for word in [words] if isinstance(words, str) else words:
            first, _, last = f"{self.names[0]}..{self.names[-1]}".partition("..") if word == "*" else word.partition("..")
            found += range(self.names.index(first) + 1, self.names.index(last or first) + 2)
        return found

    def running(self):
        return [host for host, agent in self.lab.agents.items() if agent.process and agent.process.poll() is None]

    def start(self, host, name=None, joins_first=True):
        joins = [self.lab.agents[other] for other in sorted(self.running())[:1] if joins_first]
        agent = self.lab.agents[host] = Agent(self.lab.arguments.serf, self.lab.folder, self.names[host - 1], ip(host))
        snapshot = [f"-snapshot={agent.path('snapshot')}"] if self.scenario["cluster"].get("snapshot") else []
        agent.start(f"-node={name or agent.name}", *snapshot, joins=joins, prefix=self.lab.prefix(host))
        self.ended.discard(host)

    def command(self, host, command, *words):
        subprocess.Popen([self.lab.arguments.serf, command, self.lab.agents[host].rpc_option(), *words], stdout=subprocess.DEVNULL)

    def step(self, step):
        (verb, value), = ((verb, value) for verb, value in step.items() if verb != "at")
        lab, keys = self.lab, value if isinstance(value, dict) else {"nodes": value}
        if verb == "cut":
            for side, others in (value, reversed(value)):
                for host in self.hosts(side):
                    lab.drop(host, "ip saddr { %s }" % ", ".join(map(ip, self.hosts(others))))
        elif verb == "heal":
            for host in lab.hosts:
                lab.run(host, "nft flush ruleset")
        elif verb == "link":
            for host in self.hosts(keys.get("to", "*")):
                lab.drop(host, f"ip saddr != {ip(250)} meta l4proto {keys['block']}" + (" ct state new" if keys.get("stateful") else ""))
        else:
            for host in self.hosts(keys["nodes"]):
                self.act(host, verb, keys)

    def act(self, host, verb, keys):
        agent = self.lab.agents.get(host)
        if verb in ("crash", "leave"):
            self.ended.add(host)
        match verb:
            case "crash":
                agent.kill()
                if keys.get("power"):
                    self.lab.drop(host, "")
            case "restart":
                self.start(host, keys.get("as"), keys.get("join") != [])
            case "pause" | "resume":
                agent.process.send_signal(signal.SIGSTOP if verb == "pause" else signal.SIGCONT)
            case "unplug":
                others = [ip(other) for other in self.lab.hosts if other != host]
                self.lab.run(host, " && ".join(f"ip route add unreachable {other}" for other in others))
                self.lab.drop(host, f"ip saddr != {ip(250)}")
            case "leave":
                self.command(host, "leave")
            case "force_leave":
                self.command(host, "force-leave", *(["-prune"] if keys.get("prune") else []), keys["target"])
            case "event":
                self.command(host, "event", "-coalesce=false", keys["name"])
            case _:
                raise SystemExit(f"the step {verb} is not supported")

    def listing(self, host):
        """Returns the status and the last byte of the address of each member."""
        agent = self.lab.agents[host]
        members = (agent if agent.rpc else agent.connect()).rpc.call("members")["Members"]
        return {self.names.index(member["Name"].decode()) + 1: (member["Status"].decode(), member["Addr"][-1]) for member in members}

    def statuses(self, at, sees):
        """Returns for each node and member whether it has the status."""
        wanted = [(member, status) for word, status in sees.items() for member in self.hosts(word)]
        return (listed.get(member, ["none"])[0] == status for listed in map(self.listing, at) for member, status in wanted)

    def has_happened(self, expect):
        """Returns `True` if what an expectation waits for is the case, or what it forbids."""
        running = self.running()
        at = [host for host in self.hosts(expect.get("at", "*")) if host in running]
        logs = (self.lab.agents[host].log() for host in at)
        match expect:
            case {"sees": sees}:
                return all(self.statuses(at, sees))
            case {"never": {"sees": sees}}:
                return any(self.statuses(at, sees))
            case {"addresses": addresses}:
                return all(self.listing(host).get(*self.hosts(member), [0, 0])[1:] == (*self.hosts(where),)
                           for host in at for member, where in addresses.items())
            case {"shutdown": hosts}:
                stopped = self.lab.agents.keys() - running - self.ended
                return stopped == set(self.hosts(hosts)) if hosts else bool(stopped)
            case {"events": {"kind": "user", "name": name}}:
                return all(f"user-event: {name}" in log for log in logs)
            case {"never_events": ["member-failed"]}:
                return any("EventMemberFailed" in log for log in logs)
        raise SystemExit(f"the expectation {expect} is not supported")

    def play(self):
        """Returns for each expectation the seconds from the last step before its end until it happened, or `None`."""
        self.lab.connect()
        down = [host for node in self.scenario.get("node", []) if node["down"] for host in self.hosts(node["name"])]
        up, begin = [host for host in self.lab.hosts if host not in down], time.monotonic()
        for host, at in zip(up, sorted(random.uniform(0, STAGGER) for _ in up)):
            time.sleep(max(0, begin + at - time.monotonic()))
            self.start(host)
            self.lab.agents[host].connect()
        time.sleep(SETTLE + random.uniform(0, STAGGER))
        steps, expects, until = list(self.scenario["step"]), self.scenario["expect"], self.scenario["run"]["until"]
        ends = [seconds(expect.get("by", until)) for expect in expects]
        anchors = [max(seconds(step["at"]) for step in steps if seconds(step["at"]) < end) for end in ends]
        times, begin = [None] * len(expects), time.monotonic()
        while (now := time.monotonic() - begin) < seconds(until):
            while steps and seconds(steps[0]["at"]) <= now:
                self.step(steps.pop(0))
            for place, expect in enumerate(expects):
                is_final = times[place] is not None and not {"sees", "addresses"} & expect.keys()
                if anchors[place] <= now < ends[place] - LOOK and not is_final:
                    try:
                        happened = self.has_happened(expect)
                    except OSError:  # The agent has just stopped.
                        continue
                    if not happened:
                        times[place] = None
                    elif times[place] is None:
                        times[place] = round(time.monotonic() - begin - anchors[place], 1)
            if time.monotonic() - begin - now > LOOK_MAX:
                raise SystemExit("the machine is overloaded, which fails healthy agents: use fewer --jobs")
            time.sleep(LOOK - (time.monotonic() - begin) % LOOK)
        return times


def play(arguments, scenario):
    if not enter_network_namespace():
        raise OSError("network namespaces are not permitted")
    with tempfile.TemporaryDirectory() as folder:
        run = Run(arguments, scenario, folder)
        try:
            return run.play()
        except SystemExit as error:  # It would end this worker, and the pool would wait for ever.
            raise RuntimeError(error) from None
        finally:
            run.lab.close()


def main():
    options = parser(__doc__)
    options.add_argument("files", nargs="+", help="scenarios of one directory")
    options.add_argument("--runs", type=int, default=10, help="plays of each scenario (default %(default)s)")
    options.add_argument("--jobs", type=int, default=10, help="plays at a time (default %(default)s)")
    arguments = options.parse_args()
    path = os.path.join(os.path.dirname(arguments.files[0]), "real.json")
    with multiprocessing.Pool(arguments.jobs, maxtasksperchild=1) as pool:
        plays = {}
        for name in arguments.files:
            with open(name, "rb") as file:
                scenario = tomllib.load(file)
            plays[name] = [pool.apply_async(play, (arguments, scenario)) for _ in range(arguments.runs)]
        for name, runs in plays.items():
            times = [sorted(column, key=lambda time: (time is None, time)) for column in zip(*(run.get() for run in runs))]
            print(name, *times, sep="\n  ", flush=True)
            store(path, os.path.basename(name), times)


def store(path, name, times):
    known = {}
    if os.path.exists(path):
        with open(path) as file:
            known = json.load(file)
    text = json.dumps(known | {name: times}, indent=2, sort_keys=True)
    with open(path, "w") as file:
        # One line for each expectation.
        print(re.sub(r"\[[^\[\]]*\]", lambda row: json.dumps(json.loads(row[0])), text), file=file)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Checks the delivery of events to real handlers while agents restart and the network fails.

    dev/stress/restarts.py --serf target/release/serf --seconds 120 --seed 1

faults: two of six agents each send 10 events per second. The others leave, stop, crash or freeze,
and the network is cut. All have the settings for catching up. Every handler must get every event,
only a crash may repeat some, none may overtake 64 of its sender's, and nothing may be reported.
power: a third of 15 hosts loses power under a stream, and the sender has no ARP entries for them.
Every event must still reach a running member within a second.

The agents run in a network namespace of their own. It needs root, ip and nft.
"""

import argparse
import random
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from pathlib import Path

from villein import script
from villein.agent import Agent, wait_until
from villein.namespace import enter_network_namespace
from villein.rpc import Rpc

SIGNALS = {"leave": signal.SIGINT, "stop": signal.SIGTERM, "crash": signal.SIGKILL}
RATE = 10
OVERTAKEN_MAX = 63


def form(agents: list[Agent]) -> None:
    """Starts the agents, and waits until each lists all."""
    for agent in agents:
        agent.start(joins=agents[:2]).connect()
    if wait_until(lambda: all(len(it.alive()) == len(agents) for it in agents)) is None:
        raise SystemExit("the cluster did not form")


def send(agent: Agent, sent: list[str], stop: threading.Event) -> None:
    rpc = Rpc(agent.rpc_address)
    while not stop.wait(random.uniform(0.5, 1.5) / RATE):
        name = f"{agent.name}-{len(sent)}"
        rpc.call("event", Name=name, Payload="", Coalesce=False)
        sent.append(name)


def cut(side: list[Agent], others: list[Agent], seconds: float) -> None:
    """Drops the datagrams between two sides, and all streams: their source is 127.0.0.1."""
    one, other = ("{" + ",".join(it.ip for it in group) + "}" for group in (side, others))
    rules = f"""table ip cut {{ chain input {{ type filter hook input priority 0;
        ip saddr {one} ip daddr {other} udp dport 7946 drop
        ip saddr {other} ip daddr {one} udp dport 7946 drop
        tcp dport 7946 drop
    }}; }}"""
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    time.sleep(seconds)
    subprocess.run(["nft", "delete", "table", "ip", "cut"], check=True)


def handled(agent: Agent) -> list[str]:
    """Returns the names of the events that an agent has handled, and "crash" for each crash."""
    return Path(agent.path("handled")).read_text().split()


def interrupt(agent: Agent, how: str, seconds: float, agents: list[Agent]) -> None:
    if how == "freeze":
        agent.process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        agent.process.send_signal(signal.SIGCONT)
        return
    agent.process.send_signal(SIGNALS[how])
    agent.process.wait(10)
    agent.kill()
    time.sleep(seconds)
    if how == "crash":
        with open(agent.path("handled"), "a") as file:
            print(how, file=file)
    agent.start(joins=agents[:2]).connect()


def check(agent: Agent, sent: set[str]) -> list[str]:
    """Returns what is wrong with the events that an agent has handled."""
    problems = []
    seen: set[str] = set()
    may_repeat: set[str] = set()
    counts: Counter[str] = Counter()
    names = handled(agent)
    for at, name in enumerate(names):
        if name == "crash":
            # A catch-up can handle hundreds of events in the last second.
            may_repeat |= set(names[max(0, at - 500) : at])
        elif name in seen and name not in may_repeat:
            problems.append(f"{agent.name} handled {name} again")
        elif name not in seen:
            sender, number = name.split("-")
            if int(number) - counts[sender] > OVERTAKEN_MAX:
                problems.append(f"{agent.name} handled {name} before too many older events")
            seen.add(name)
            counts[sender] += 1
    if sent - seen:
        problems.append(f"{agent.name} lost {len(sent - seen)} events")
    for alarm in ("Missed user events", "No member confirmed"):
        if alarm in agent.log():
            problems.append(f"{agent.name} logged '{alarm}'")
    return problems[:5]


def faults(arguments: argparse.Namespace, folder: str, agents: list[Agent]) -> list[str]:
    rng = random.Random(arguments.seed)
    for number in range(1, 7):
        agent = Agent(arguments.serf, folder, f"n{number}", f"127.81.0.{number}")
        Path(agent.path("handled")).touch()
        handler = f"-event-handler=user=echo $SERF_USER_EVENT >>{agent.path('handled')}"
        snapshot = f"-snapshot={agent.path('snapshot')}"
        agent.options = (snapshot, "-rejoin", "-replay", "-retry-interval=2s", handler)
        agents.append(agent)
    form(agents)
    stop = threading.Event()
    streams: list[list[str]] = [[], []]
    senders = [
        threading.Thread(target=send, args=(agent, sent, stop), daemon=True)
        for agent, sent in zip(agents, streams, strict=False)
    ]
    for sender in senders:
        sender.start()
    done: Counter[str] = Counter()
    until = time.monotonic() + arguments.seconds
    while time.monotonic() < until:
        time.sleep(rng.uniform(2, 4))
        how = rng.choice([*SIGNALS, "freeze", "cut"])
        done[how] += 1
        if how == "cut":
            side = rng.sample(agents, rng.randint(1, 3))
            cut(side, [it for it in agents if it not in side], rng.uniform(2, 15))
        else:
            interrupt(rng.choice(agents[2:]), how, rng.uniform(0.2, 5), agents)
    if not all(sender.is_alive() for sender in senders):
        return ["a sender has failed, so the faults have met too few events"]
    stop.set()
    for sender in senders:
        sender.join()
    sent = {name for stream in streams for name in stream}
    wait_until(lambda: all(sent <= set(handled(it)) for it in agents), pause=0.5)
    print(f"faults: {len(sent)} events, {dict(done)}")
    return [problem for agent in agents for problem in check(agent, sent)]


def power(arguments: argparse.Namespace, folder: str, agents: list[Agent]) -> list[str]:
    agents += [Agent(arguments.serf, folder, f"p{it}", f"127.81.1.{it}") for it in range(1, 16)]
    form(agents)
    sender, receiver, off = agents[0], agents[1], agents[10:]
    receiver.rpc.call("stream", Type="user")
    # Nobody answers behind this interface.
    commands = ["link add dead type veth peer name end", "link set dead up", "link set end up"]
    commands += [f"route add table local unicast {it.ip} dev dead src {sender.ip}" for it in off]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
    Path("/proc/sys/net/ipv4/conf/dead/route_localnet").write_text("1")
    for agent in off:
        agent.kill()
    slowest = 0.0
    until = time.monotonic() + 15
    while time.monotonic() < until:
        began = time.monotonic()
        sender.rpc.call("event", Name="e", Payload="x" * 400, Coalesce=False)
        while not receiver.rpc.receive():
            pass
        slowest = max(slowest, time.monotonic() - began)
    print(f"power: the slowest event took {slowest:.2f} s")
    return [f"an event took {slowest:.2f} s"] if slowest > 1 else []


def main() -> None:
    parser = script.parser(__doc__)
    parser.add_argument("--seconds", type=float, default=120, help="duration of the faults")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    if not enter_network_namespace():
        raise SystemExit("cannot make a network namespace")
    # A shell starts a background job with SIGINT ignored, and the agents would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    problems = []
    for part in (faults, power):
        agents: list[Agent] = []
        with tempfile.TemporaryDirectory() as folder:
            try:
                problems += part(arguments, folder, agents)
            finally:
                for agent in agents:
                    agent.kill()
    script.finish(problems)


if __name__ == "__main__":
    main()

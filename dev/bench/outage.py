#!/usr/bin/env python3
"""Measures how long an agent keeps a member's old tags after losing its network for 2 s.

    dev/bench/outage.py target/release/serf /usr/bin/serf

The agents run in a network namespace of their own. It needs nft.
"""

import argparse
import random
import statistics
import subprocess
import time

from delivery import started
from villein.agent import Agent
from villein.namespace import enter_network_namespace

OUTAGE_SECONDS = 2
STALE_SECONDS_MAX = 300


def stale_seconds(observer: Agent, changer: Agent, value: str) -> float:
    """Changes a tag during an outage. Returns the time from its end until the observer has it."""
    # Outgoing TCP has the source 127.0.0.1, so all gossip connections are blocked.
    rules = (
        "table ip outage { chain in { type filter hook input priority 0; "
        f"meta l4proto udp ip saddr {observer.ip} drop; "
        f"meta l4proto udp ip daddr {observer.ip} drop; "
        f"tcp dport {observer.gossip_port} drop; }}; }}"
    )
    subprocess.run(["nft", rules], check=True)
    request = changer.rpc.send("tags", Tags={"drain": value})
    time.sleep(OUTAGE_SECONDS)
    subprocess.run(["nft", "delete table ip outage"], check=True)
    begin = time.monotonic()
    while observer.members()[changer.name][1].get("drain") != value:
        if time.monotonic() - begin > STALE_SECONDS_MAX:
            raise SystemExit(f"{observer.name} has not got the tag of {changer.name}")
        time.sleep(0.05)
    seconds = time.monotonic() - begin
    changer.rpc.wait(request)
    return seconds


def measure(program: str, size: int, rounds: int) -> None:
    times = []
    with started([program] * size) as cluster:
        for number in range(rounds):
            # Earlier gossip ends meanwhile. The random part varies the phase of the timers.
            time.sleep(random.uniform(10, 15))
            observer, changer = random.sample(cluster.agents, 2)
            times.append(stale_seconds(observer, changer, str(number)))
    median = statistics.median(times)
    print(f"{program}: median {median:.1f} s, worst {max(times):.1f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("programs", nargs="+", help="serf binaries")
    parser.add_argument("--size", type=int, default=40, help="number of agents (default 40)")
    parser.add_argument("--rounds", type=int, default=20, help="number of outages (default 20)")
    args = parser.parse_args()
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")
    for program in args.programs:
        measure(program, args.size, args.rounds)


if __name__ == "__main__":
    main()

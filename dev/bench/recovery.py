#!/usr/bin/env python3
"""Measures failure detection and replacement with real agents, alone or together with HashiCorp's Serf.

    dev/bench/recovery.py --serf target/release/serf --ours 5 --original 5 --rounds 8

Each round kills an agent and measures the time until all others report it, kills another one for a second, and moves a third one to a new
address. The agents use 127.76.0.0/16. Times are those at which the log lines appear.
"""
import shutil
import statistics
import tempfile
import time

from villein import script
from villein.agent import Agent, wait_until
from villein.original import hashicorp_serf

PATIENCE = 60


def agent(program, folder, number, name=None):
    return Agent(program, folder, name or f"n{number}", f"127.76.{number // 250}.{number % 250 + 1}")


def until_all(agents, text):
    """Returns the seconds until the logs of all agents contain the text, or `None` after `PATIENCE`."""
    return wait_until(lambda: all(text in agent.log() for agent in agents), PATIENCE)


def show(what, times):
    known = [value for value in times if value is not None]
    middle = f"median {statistics.median(known):.2f} s, {min(known):.2f}-{max(known):.2f} s" if known else "never"
    late = len(times) - len(known)
    print(f"{what}: {middle}, {len(times)} rounds" + (f", {late} of them not within {PATIENCE} s" if late else ""), flush=True)


def main():
    parser = script.parser(__doc__)
    parser.add_argument("--ours", type=int, default=5, help="number of agents that run it (default 5)")
    parser.add_argument("--original", type=int, default=0, help="number of agents that run HashiCorp's `serf` from the PATH (default 0)")
    parser.add_argument("--rounds", type=int, default=8, help="number of rounds, about 50 s each (default 8)")
    options = parser.parse_args()
    folder, agents = tempfile.mkdtemp(prefix="recovery-"), []
    original = hashicorp_serf() if options.original else None
    try:
        for number in range(options.ours + options.original):
            agents.append(agent(options.serf if number < options.ours else original, folder, number))
            agents[-1].start(joins=agents[:1]).connect()
        for member in agents:
            if until_all([other for other in agents if other is not member], f"EventMemberJoin: {member.name} ") is None:
                raise SystemExit(f"{member.name} was not seen by all; logs are in {folder}")
        measure(options, folder, agents)
        shutil.rmtree(folder)
    finally:
        for member in agents:
            member.kill()


def measure(options, folder, agents):
    kills, moves, reported = [], [], 0
    for turn in range(options.rounds):
        victim = agents[1 + turn % (len(agents) - 1)]
        others = [other for other in agents if other is not victim]

        def kill():
            for other in others:
                other.mark_log()
            victim.kill()

        time.sleep(5 + 0.37 * turn % 1)
        kill()
        kills.append(until_all(others, f"EventMemberFailed: {victim.name} "))
        victim.start(joins=agents[:1])
        until_all(others, f"EventMemberJoin: {victim.name} ")

        time.sleep(5 + 0.37 * turn % 1)
        kill()
        time.sleep(1)
        victim.start(joins=agents[:1])
        time.sleep(15)
        reported += any(f"EventMemberFailed: {victim.name} " in other.log() for other in others)

        # The name returns at a new address while the old one is gone.
        mover = agent(options.serf, folder, 100 + turn, victim.name)
        kill()
        time.sleep(1)
        mover.start(joins=agents[:1])
        agents[agents.index(victim)] = mover
        moves.append(until_all(others, f"EventMemberJoin: {victim.name} {mover.ip}"))
    show("killed, until all others report it", kills)
    print(f"killed and back after 1 s: reported in {reported} of {options.rounds} rounds")
    show("back at a new address, until all others see it there", moves)


if __name__ == "__main__":
    main()

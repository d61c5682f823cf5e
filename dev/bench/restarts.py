#!/usr/bin/env python3
"""Counts how often members report an agent that is restarted, beside HashiCorp's Serf.

    dev/bench/restarts.py --serf target/release/serf --rounds 10

Each round stops an agent with SIGTERM and starts it again after some seconds. At the end of each cluster, agents are killed with SIGKILL, and
the time until all others report it is measured. Both programs run at the same time, with one cluster for each downtime. "mixed" is a cluster
with agents of both programs, of which those of `--serf` are restarted. The agents use 127.77.0.0/16.
"""
import shutil
import signal
import statistics
import tempfile
import threading
import time

from villein import script
from villein.agent import Agent, wait_until
from villein.original import hashicorp_serf

PATIENCE = 60


def until_all(agents, text):
    """Returns the seconds until the logs of all agents contain the text, or `None` after `PATIENCE`."""
    return wait_until(lambda: all(text in agent.log() for agent in agents), PATIENCE)


class Cluster:
    """One cluster in which agents are restarted after the same downtime."""

    def __init__(self, kind, programs, number, downtime, folder):
        self.kind, self.downtime, self.reported, self.kills = kind, downtime, 0, []
        self.agents = [Agent(program, folder, f"c{number}-n{place}", f"127.77.{number}.{place + 1}") for place, program in enumerate(programs)]
        # Agents of `--serf` come first in a mixed cluster, and only they are restarted.
        self.victims = [agent for agent in self.agents[1:] if agent.program == programs[0]]

    def run(self, rounds, kills):
        for agent in self.agents:
            agent.start(joins=self.agents[:1]).connect()
        for agent in self.agents:
            if until_all(self.others(agent), f"EventMemberJoin: {agent.name} ") is None:
                raise SystemExit(f"{agent.name} was not seen by all")
        for turn in range(rounds + kills):
            victim = self.victims[turn % len(self.victims)]
            others = self.others(victim)
            time.sleep(5 + 0.37 * turn % 1)
            for other in others:
                other.mark_log()
            failure = f"EventMemberFailed: {victim.name} "
            if turn < rounds:
                victim.process.send_signal(signal.SIGTERM)
                victim.process.wait()
                time.sleep(self.downtime)
                victim.start(joins=self.agents[:1])
                time.sleep(8)
                self.reported += any(failure in other.log() for other in others)
            else:
                victim.kill()
                self.kills.append(until_all(others, failure))
                victim.start(joins=self.agents[:1])
                until_all(others, f"EventMemberJoin: {victim.name} ")

    def others(self, agent):
        return [other for other in self.agents if other is not agent]


def main():
    parser = script.parser(__doc__)
    parser.add_argument("--size", type=int, default=5, help="agents in each cluster (default 5)")
    parser.add_argument("--rounds", type=int, default=10, help="restarts for each downtime, about 20 s each (default 10)")
    parser.add_argument("--kills", type=int, default=4, help="agents killed in each cluster (default 4)")
    parser.add_argument("--downtimes", default="4,5,6", help="seconds between stop and start (default 4,5,6)")
    options = parser.parse_args()
    original = hashicorp_serf()
    kinds = {"ours": [options.serf] * options.size, "original": [original] * options.size,
             "mixed": [options.serf] * (options.size - options.size // 2) + [original] * (options.size // 2)}
    folder, clusters = tempfile.mkdtemp(prefix="restarts-"), []
    try:
        for downtime in map(float, options.downtimes.split(",")):
            clusters += [Cluster(kind, programs, len(clusters) + place, downtime, folder) for place, (kind, programs) in enumerate(kinds.items())]
        threads = [threading.Thread(target=cluster.run, args=(options.rounds, options.kills)) for cluster in clusters]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        rows = []
        for kind in kinds:
            of_kind = [cluster for cluster in clusters if cluster.kind == kind]
            kills = [seconds for cluster in of_kind for seconds in cluster.kills if seconds is not None]
            median = f"{statistics.median(kills):.1f} s ({min(kills):.1f}-{max(kills):.1f} s)" if kills else "never"
            rows.append([kind, *[f"{cluster.reported} of {options.rounds}" for cluster in of_kind], median])
        script.print_table(["", *[f"back after {cluster.downtime:g} s: reported" for cluster in clusters if cluster.kind == "ours"],
                            "killed, until all report it"], rows)
        shutil.rmtree(folder)
    finally:
        for cluster in clusters:
            for agent in cluster.agents:
                agent.kill()


if __name__ == "__main__":
    main()

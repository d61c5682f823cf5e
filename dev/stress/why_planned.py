#!/usr/bin/env python3
"""Runs `serf why` again and again while seven real agents restart, upgrade, join and leave.

    dev/stress/why_planned.py --serf target/release/serf --original /usr/bin/serf

No answer may have a finding. Each host has its own network namespace. Needs `ip` and `nsenter`.
"""

import argparse
import concurrent.futures
import itertools
import json
import random
import signal
import tempfile
import threading
import time

from villein.lab import Lab
from villein.namespace import enter_network_namespace
from villein.script import finish, parser

# The signal that ends each agent in turn, and the longest time without a process in seconds.
CHANGES = {
    "restart-with-leave": (signal.SIGINT, 2),
    "restart-without-leave": (signal.SIGTERM, 2),
    "upgrade-with-leave": (signal.SIGINT, 2),
    "upgrade-without-leave": (signal.SIGTERM, 2),
    "scaling": (signal.SIGINT, 15),
}


def change(lab: Lab, name: str, done: threading.Event) -> None:
    """Restarts h2 to h7 in turn. In an upgrade, each changes between Serf and Villein."""
    (stop, down), draw = CHANGES[name], random.Random(name)
    for host in itertools.cycle(lab.hosts[1:]):
        process = lab.agents[host].process
        process.send_signal(stop)
        process.wait()
        time.sleep(draw.uniform(0, down))
        lab.originals ^= {host} if name.startswith("upgrade") else set()
        lab.start(host)
        # HashiCorp's agents do not announce their stop, so a third one in five minutes is a loop.
        if done.wait(draw.uniform(2, 6) + 10 * (name == "upgrade-without-leave")):
            return


def play(args: argparse.Namespace, name: str) -> list[list[str]]:
    """Returns the findings of each answer."""
    if not enter_network_namespace():
        raise SystemExit("network namespaces are not permitted")
    with tempfile.TemporaryDirectory() as folder:
        originals = set(range(2, 8)) if name.startswith("upgrade") else set()
        lab, done = Lab(args, folder, originals=originals), threading.Event()
        changer = concurrent.futures.ThreadPoolExecutor(1)
        try:
            lab.build({})
            changes = changer.submit(change, lab, name, done)
            replies = [json.loads(lab.serf("why", "-format=json").stdout) for _ in range(args.runs)]
            done.set()
            changes.result()  # Raises if the changes have failed, which voids the answers.
        finally:
            done.set()
            lab.close()
    # A stop of HashiCorp's agent that is reported as a failure cannot be told from a crash.
    allowed = "crashed" if name == "upgrade-without-leave" else None
    return [[it["text"] for it in reply["findings"] if it["cause"] != allowed] for reply in replies]


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--original", required=True, help="HashiCorp's program")
    options.add_argument("--runs", type=int, default=20, help="commands per change (default 20)")
    args, problems = options.parse_args(), []
    with concurrent.futures.ProcessPoolExecutor(len(CHANGES)) as pool:
        results = pool.map(play, itertools.repeat(args), CHANGES)
        for name, answers in zip(CHANGES, results, strict=True):
            print(f"{name}: {answers.count([])} of {len(answers)} without a finding", flush=True)
            problems += [f"{name}: {text}" for findings in answers for text in findings]
    finish(problems)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Hides a fault in a cluster of seven real agents, runs `serf why` on h1, and checks the cause and the host that it names.

    stress/why.py --serf target/release/serf
    stress/why.py --serf target/release/serf --original /usr/bin/serf --faults killed,mtu

Each host has its own network namespace, and each fault its own cluster. Needs `ip`, `nft` and `nsenter`.
"""
import concurrent.futures
import json
import signal
import tempfile
import time

from villein.agent import KEYS
from villein.lab import Lab, ip
from villein.namespace import enter_network_namespace
from villein.script import finish, parser

# Each fault with its cause, its host, and the function that injects it.
FAULTS = {
    "stopped-at-times": ("frozen", "h3", lambda lab: lab.freeze(3, 9, 14)),
    "one-neighbour": ("partial-link", "h5", lambda lab: lab.cut(5, (2, 3, 4, 6, 7))),
    "loss": ("loss", "h7", lambda lab: lab.cut(7, range(1, 7), "numgen random mod 2 0")),
    "mtu": ("mtu", "h2", lambda lab: lab.drop(2, "meta length gt 400")),
    "one-way": ("one-way-link", "h2", lambda lab: lab.drop(5, f"ip saddr {ip(2)}")),
    "killed": ("process-dead", "h6", lambda lab: lab.agents[6].kill()),
    "copied-address": ("same-address", "h6", lambda lab: None),
    "starved": ("frozen", "h4", lambda lab: lab.freeze(4, 1.5, 0.5)),
    "no-udp": ("udp-blocked", "h4", lambda lab: lab.drop(4, "meta l4proto udp")),
    "other-key": ("wrong-key", "h6", lambda lab: lab.start(6, f"-encrypt={KEYS[1]}")),
    "changed-address": ("same-address", "h7", lambda lab: lab.start(7, f"-advertise={ip(3)}")),
    "other-label": ("wrong-label", "h7", lambda lab: lab.start(7, "-label=staging")),
    "no-key": ("wrong-key", "h7", lambda lab: lab.start(7, "-encrypt=")),
    "unplugged": ("host-down", "h3", lambda lab: lab.run(3, "ip link set eth0 down")),
    "no-tcp": ("tcp-blocked", "h5", lambda lab: lab.drop(5, "tcp dport 7946")),
    "renamed": ("renamed", "h6", lambda lab: lab.start(6, "-node=h6-new")),
    "restarted": ("restarted", "h5", lambda lab: lab.start(5)),
    "left": ("left", "h4", lambda lab: lab.agents[4].process.send_signal(signal.SIGINT)),
    "asker-without-udp": ("udp-blocked", "h1", lambda lab: lab.drop(1, "meta l4proto udp")),
    "asker-with-mtu": ("mtu", "h1", lambda lab: lab.drop(1, "meta length gt 400")),
    "none": (None, None, lambda lab: None),
}
FROM_THE_START = {"copied-address": {6: [f"-advertise={ip(3)}"]}}
# Only the sender's report shows that the other direction works, and HashiCorp's agents send none.
WITH_ORIGINALS = {"one-way": ("partial-link", "h2")}


def play(arguments, fault):
    """Returns the output of `serf why`, and the seconds from the fault until it was printed."""
    if not enter_network_namespace():
        raise SystemExit("network namespaces are not permitted")
    with tempfile.TemporaryDirectory() as folder:
        lab = Lab(arguments, folder)
        try:
            lab.build(FROM_THE_START.get(fault, {}))
            # A restart is only recognised if the name was listed for some seconds before.
            time.sleep(10)
            FAULTS[fault][2](lab)
            begin = time.monotonic()
            time.sleep(arguments.wait)
            return json.loads(lab.serf("why", "-format=json").stdout), time.monotonic() - begin
        finally:
            lab.close()


def main():
    options = parser(__doc__)
    options.add_argument("--original", help="HashiCorp's program, for the hosts h2, h4 and h6")
    options.add_argument("--faults", default=",".join(FAULTS), help="faults to hide (default %(default)s)")
    options.add_argument("--wait", type=float, default=10, help="seconds between the fault and the command (default 10)")
    arguments, problems = options.parse_args(), []
    faults = arguments.faults.split(",")
    if unknown := set(faults) - set(FAULTS):
        options.error(f"unknown faults: {', '.join(sorted(unknown))}")
    with concurrent.futures.ProcessPoolExecutor(10) as pool:
        for fault, (reply, seconds) in zip(faults, pool.map(play, [arguments] * len(faults), faults)):
            print(f"{fault}: after {seconds:.0f} s, {reply['answered']} of {reply['asked']} answered")
            for line in [finding["text"] for finding in reply["findings"]] + reply["notes"]:
                print(f"    {line}", flush=True)
            found = [(finding["cause"], finding["member"]) for finding in reply["findings"]]
            wanted = (arguments.original and WITH_ORIGINALS.get(fault)) or FAULTS[fault][:2]
            if (found or [(None, None)]) != [wanted]:
                problems.append(f"{fault}: {found}")
    finish(problems)


if __name__ == "__main__":
    main()

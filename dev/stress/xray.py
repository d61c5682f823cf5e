#!/usr/bin/env python3
"""Injects a fault into a cluster of seven real agents, runs `serf xray` from outside, and checks its findings.

    dev/stress/xray.py --serf target/release/serf
    dev/stress/xray.py --serf target/release/serf --original /usr/bin/serf
    dev/stress/xray.py --serf target/release/serf --original /usr/bin/serf --page xray.html

With --original, each fault is also played with HashiCorp's agents alone and with both makes in one cluster.
Each host has its own network namespace, and each fault its own cluster. Needs `ip`, `nft` and `nsenter`.
"""
import concurrent.futures
import json
import signal
import subprocess
import tempfile
import time

from villein.agent import KEYS, wait_until
from villein.lab import Lab, ip
from villein.namespace import enter_network_namespace
from villein.script import finish, parser

# The hosts that run HashiCorp's Serf.
MAKES = {"ours": (), "mixed": (2, 4, 6), "original": range(1, 8)}


def split(lab):
    for host in (6, 7):
        lab.cut(host, range(1, 6))


def name_twice(lab):
    """Gives the name h3 to a new agent at the address of h7, which reaches only h6."""
    split(lab)
    lab.agents[6].kill()
    lab.start(7, "-node=h3")
    lab.start(6, f"-retry-join={ip(7)}")


# Each fault with the findings that it must give, the flags of the command, and the function that injects it.
FAULTS = {
    "none": ([], ["-links"], lambda lab: None),
    "cut": ([("split", None)], [], split),
    "killed": ([("gone", "h6")], [], lambda lab: lab.agents[6].kill()),
    "frozen": ([("frozen", "h4")], [], lambda lab: lab.agents[4].process.send_signal(signal.SIGSTOP)),
    "unplugged": ([("silent", "h3")], [], lambda lab: lab.run(3, "ip link set eth0 down")),
    "one-way": ([("link", "h2")], ["-links"], lambda lab: lab.drop(5, f"ip saddr {ip(2)} meta l4proto udp")),
    "name-twice": ([("split", None), ("gone", "h7"), ("twice", "h3")], [], name_twice),
}


def command(lab, *flags):
    return [lab.arguments.serf, "xray", f"-encrypt={KEYS[0]}", *flags, ip(1), ip(7)]


def with_lab(arguments, play, **shape):
    if not enter_network_namespace():
        raise SystemExit("network namespaces are not permitted")
    with tempfile.TemporaryDirectory() as folder:
        lab = Lab(arguments, folder, **shape)
        try:
            lab.build({})
            if wait_until(lambda: subprocess.run(command(lab), capture_output=True).returncode == 0, pause=1) is None:
                raise SystemExit("the members never agreed")
            return play(lab)
        finally:
            lab.close()


def check(arguments, fault, make):
    """Returns the text of `serf xray`, and whether it had the right findings within a minute."""
    wanted, flags, inject = FAULTS[fault]

    def is_found(lab):
        reply = json.loads(subprocess.run(command(lab, *flags, "-format=json"), capture_output=True).stdout)
        return [(finding["kind"], finding["member"]) for finding in reply["findings"]] == wanted

    def play(lab):
        inject(lab)
        is_right = wait_until(lambda: is_found(lab), pause=1) is not None
        return subprocess.run(command(lab, *flags), text=True, capture_output=True).stdout, is_right
    return with_lab(arguments, play, originals=MAKES[make])


def film(lab):
    """Watches a cut, its end and a kill, and writes the page."""
    watch = subprocess.Popen(command(lab, "-watch=1s", f"-report={lab.arguments.page}"))
    time.sleep(8)
    for host in (28, 29, 30):
        lab.drop(host, f"ip saddr {ip(1)}-{ip(27)}")
        lab.run(host, f"nft 'table ip lab {{ chain out {{ type filter hook output priority 0; ip daddr {ip(1)}-{ip(27)} drop; }}; }}'")
    time.sleep(25)
    for host in (28, 29, 30):
        lab.run(host, "nft flush ruleset")
    time.sleep(20)
    lab.agents[5].kill()
    time.sleep(17)
    watch.send_signal(signal.SIGINT)
    watch.wait()


def main():
    options = parser(__doc__)
    options.add_argument("--original", help="HashiCorp's program")
    options.add_argument("--faults", default=",".join(FAULTS), help="faults to inject (default %(default)s)")
    options.add_argument("--page", help="instead, watch 30 agents for 70 s, with a cut and a kill, and write this page")
    arguments, problems = options.parse_args(), []
    if arguments.page:
        return with_lab(arguments, film, hosts=30, originals=range(2, 31, 3))
    faults = arguments.faults.split(",")
    if unknown := set(faults) - set(FAULTS):
        options.error(f"unknown faults: {', '.join(sorted(unknown))}")
    cases = [(fault, make) for fault in faults for make in (MAKES if arguments.original else ["ours"])]
    with concurrent.futures.ProcessPoolExecutor(7) as pool:
        for (fault, make), (text, is_right) in zip(cases, pool.map(check, [arguments] * len(cases), *zip(*cases))):
            print(f"== {fault}, {make}\n{text}", flush=True)
            if not is_right:
                problems.append(f"{fault}, {make}")
    finish(problems)


if __name__ == "__main__":
    main()

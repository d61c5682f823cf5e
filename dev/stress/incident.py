#!/usr/bin/env python3
"""Records three of seven real agents through a freeze, a lossy link and a kill, and checks the incident that `sim replay` makes of it.

    dev/stress/incident.py --serf target/release/serf --sim target/release/sim --out incident

Leaves the recordings, incident.html and incident.toml in the new directory. Takes two minutes. Needs `ip`, `nft` and `nsenter`.
"""
import json
import os
import signal
import subprocess
import time

from villein.lab import Lab
from villein.namespace import enter_network_namespace
from villein.script import finish, parser

FAULTS = [("frozen", {"h2"}), ("loss", {"h1", "h3"}), ("process-dead", {"h4"})]


def main():
    options = parser(__doc__)
    options.add_argument("--sim", required=True, help="simulator of the same build")
    options.add_argument("--out", required=True, help="directory for the results")
    options.add_argument("--recorded", default="1,2,3", help="numbers of the hosts that record (default %(default)s)")
    options.add_argument("--original", help="HashiCorp's program, for the hosts h2, h4 and h6")
    arguments = options.parse_args()
    if not enter_network_namespace():
        raise SystemExit("network namespaces are not permitted")
    os.mkdir(arguments.out)
    recordings = {int(number): os.path.join(arguments.out, f"h{number}") for number in arguments.recorded.split(",")}
    lab = Lab(arguments, arguments.out)
    try:
        lab.build({number: [f"-record={path}"] for number, path in recordings.items()})
        for action, seconds in [
            (lambda: None, 10),
            (lambda: lab.agents[2].process.send_signal(signal.SIGSTOP), 15),
            (lambda: lab.agents[2].process.send_signal(signal.SIGCONT), 10),
            (lambda: lab.cut(1, [3], "numgen random mod 2 0"), 70),
            (lab.agents[4].kill, 15),
        ]:
            action()
            time.sleep(seconds)
    finally:
        lab.close()
    page, scenario = (os.path.join(arguments.out, f"incident.{kind}") for kind in ("html", "toml"))
    replay = [arguments.sim, "replay", *recordings.values()]
    subprocess.run([*replay, f"--report={page}", f"--scenario={scenario}"], check=True)
    lines = map(json.loads, subprocess.run([*replay, "--format=json"], check=True, capture_output=True).stdout.splitlines())
    found = [(line["cause"], {*line["members"], *line["with"]}) for line in lines if line["kind"] == "fault"]
    problems = [] if found == FAULTS else [f"the faults are {found}"]
    if subprocess.run([arguments.sim, "run", scenario]).returncode != 0:
        problems.append("the scenario does not repeat the reports")
    finish(problems)


if __name__ == "__main__":
    main()

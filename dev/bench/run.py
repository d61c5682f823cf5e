#!/usr/bin/env python3
"""Measures `serf run` with real agents.

    dev/bench/run.py --ours target/release/serf

speed: `echo ok` on 30 hosts, in turn with parallel-ssh over open ControlMaster connections. It
    needs Debian's packages pssh, openssh-server and time.
batch: the most handlers that run at once on 200 agents with -batch=10%.
large: 1 MiB of output from each of 50 agents, and the asker's peak memory.

The agents and sshd run in a network namespace of their own.
"""

import argparse
import itertools
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from delivery import started
from villein import proc
from villein.agent import wait_until
from villein.namespace import enter_network_namespace

ROUNDS = 21


def seconds(command: list[str]) -> float:
    """Returns the time of a command that must succeed."""
    begin = time.monotonic()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stdin=subprocess.DEVNULL)
    return time.monotonic() - begin


def start_sshd(folder: Path) -> subprocess.Popen[bytes]:
    """Starts a server on all addresses of the namespace, which accepts the key `folder/key`."""
    key = folder / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    os.makedirs("/run/sshd", exist_ok=True)
    options = [f"AuthorizedKeysFile={key}.pub", "StrictModes=no", "UsePAM=no", "MaxStartups=100"]
    # With an empty home, the remote shell reads no start-up files.
    options += [f"PidFile={folder}/pid", f"SetEnv=HOME={folder}"]
    command = ["/usr/sbin/sshd", "-D", "-f", "/dev/null", "-h", str(key)]
    server = subprocess.Popen([*command, *(f"-o{option}" for option in options)])
    wait_until((folder / "pid").exists)
    return server


def speed(program: str) -> None:
    handler = "-event-handler=query:ok=echo ok"
    with tempfile.TemporaryDirectory() as name, started([program] * 30, handler) as cluster:
        folder, hosts = Path(name), [agent.ip for agent in cluster.agents]
        server = start_sshd(folder)
        control = f"ControlPath={folder}/%h"
        options = [control, "ControlMaster=auto", "ControlPersist=60", f"IdentityFile={folder}/key"]
        options += ["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=error"]
        pssh = ["parallel-ssh", "-i", "-H", " ".join(hosts), *(f"-O{it}" for it in options)]
        pssh.append("echo ok")
        ours = [program, "run", cluster.agents[0].rpc_option(), "ok"]
        try:
            seconds(pssh)
            times = [(seconds(pssh), seconds(ours)) for _ in range(ROUNDS)]
        finally:
            for host in hosts:
                subprocess.run(["ssh", "-q", f"-o{control}", "-Oexit", host])
            server.terminate()
            server.wait()
        peak = subprocess.run(["/usr/bin/time", "-f%M", *ours], capture_output=True, check=True)
    ssh, run = (statistics.median(series) * 1000 for series in zip(*times, strict=True))
    print(f"  parallel-ssh {ssh:.0f} ms, serf run {run:.0f} ms, ratio {run / ssh:.2f}")
    print(f"  peak memory of serf run: {int(peak.stderr)} kB")


def batch(program: str) -> None:
    with tempfile.NamedTemporaryFile() as log:
        handler = f"-event-handler=query:work=echo 1 >>{log.name}; sleep 0.3; echo -1 >>{log.name}"
        with started([program] * 200, handler) as cluster:
            took = seconds([program, "run", cluster.agents[0].rpc_option(), "-batch=10%", "work"])
        changes = [int(line) for line in log]
    most = max(itertools.accumulate(changes))
    print(f"  {changes.count(1)} handlers ran in {took:.1f} s, at most {most} at once")


def large(program: str) -> None:
    handler = r"-event-handler=query:dump=head -c 1048576 /dev/zero | tr '\0' x"
    with started([program] * 50, handler) as cluster:
        asker, begin = cluster.agents[0], time.monotonic()
        command = [program, "run", asker.rpc_option(), "-format=json", "dump"]
        report = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
        took, peak = time.monotonic() - begin, proc.memory(asker.process.pid)["hwm_kb"]
    whole = sum(member["stdout"] == "x" * (1 << 20) for member in report["members"])
    print(f"  {whole} whole outputs after {took:.1f} s, asker's peak {peak} kB")


def main() -> None:
    cases = {"speed": speed, "batch": batch, "large": large}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--ours", required=True, help="Villein's serf binary")
    parser.add_argument("--case", action="append", choices=cases, help="default: all")
    args = parser.parse_args()
    if not enter_network_namespace():
        raise SystemExit("cannot create a network namespace")
    for case in args.case or cases:
        print(case, flush=True)
        cases[case](args.ours)


if __name__ == "__main__":
    main()

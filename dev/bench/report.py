#!/usr/bin/env python3
"""Measures Villein and prints tables (dev/bench/README.md has the method), beside the figures of other implementations.

    dev/bench/report.py core                     instructions (valgrind), time and allocations (divan) of the core
    dev/bench/report.py simulator                sim speed and sim sweep
    dev/bench/report.py large                    scale-10k and heal-1k: an hour, and 20 GiB
    dev/bench/report.py agents --rounds 5        real agents beside Debian's `serf` (agent_bench.py): hours
    dev/bench/report.py commands                 `serf members` of both programs against one agent with 100 members

`core` needs valgrind, `agents` and `commands` need `serf` (Debian's package), `large` and `commands` need GNU time. The script builds
everything else. Compare ratios only, because absolute figures depend on the machine.
"""
import argparse
import json
import os
import re
import subprocess
import sys
import tempfile

from phases import cost
from villein.agent import Agent, wait_until
from villein.namespace import enter_network_namespace
from villein.original import hashicorp_serf
from villein.script import print_table

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TARGET = os.environ.get("CARGO_TARGET_DIR", os.path.join(ROOT, "target"))
CASES = ["ping", "sealed-ping", "ack", "known", "fresh", "old-event", "new-event", "digest", "push-pull",
         "learn"]
# Microseconds for the same work in Go's memberlist, foca and al8n's core, with N = 1,000.
PEERS = {"ping": "32 / 0.40 / 0.53", "known": "24 / 4.6 / 2.9", "fresh": "112 / 25 / -", "ack": "2.4-6 / 0.33 / -",
         "new-event": "7.1 / - / -", "old-event": "3.4 / - / -", "push-pull": "2,900 / - / -"}


def run(*words, **options):
    return subprocess.run(words, cwd=ROOT, check=True, text=True, stdout=subprocess.PIPE, **options).stdout


def built(package, name):
    run("cargo", "build", "--release", "--locked", "-p", package, stderr=subprocess.DEVNULL)
    return os.path.join(TARGET, "release", name)


def instructions(count, case, members):
    """Returns the instructions of one round: the difference of two runs, divided by the difference in rounds."""
    few, many = (20, 70) if case in ("push-pull", "learn") and members > 100 else (200, 1200)
    totals = []
    for times in (few, many):
        with tempfile.NamedTemporaryFile() as out:
            words = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={out.name}", count, case, str(times)]
            text = subprocess.run(words + [str(members)], cwd=ROOT, check=True, text=True, stderr=subprocess.PIPE).stderr
        totals.append(int(re.search(r"Collected : (\d+)", text).group(1)))
    return (totals[1] - totals[0]) / (many - few)


def medians():
    """Returns medians and allocations from divan's output, by case and number of members."""
    text = run("cargo", "bench", "--locked", "-p", "villein-bench", stderr=subprocess.DEVNULL)
    found, case, members, wants = {}, None, None, False
    for line in text.splitlines():
        cells = [cell.strip() for cell in re.split("│", line.strip("│ "))]
        top = re.match(r"^[├╰]─ (\w+)", line)
        if top:
            case = top.group(1)
        row = re.search(r"[├╰]─ (\d+)\s+[\d.]+ \wss?", line.replace("µ", "m"))
        if row and case and not top:
            members = int(row.group(1))
            found[case, members] = [cells[-4], None]
        name = re.search(r"(?:^|\s)(alloc|grow):", line)
        if name:
            wants = name.group(1) == "alloc"
        elif wants and members is not None:
            found[case, members][1] = cells[-4] or cells[-3]
            wants = False
    return found


def core():
    count = built("villein-bench", "count")
    sizes = (10, 100, 1_000, 10_000)
    rows = [[case] + [f"{instructions(count, case, size):,.0f}" for size in sizes] for case in CASES]
    print("Instructions of one round, by the number of members\n")
    print_table(["case"] + [f"N = {size:,}" for size in sizes], rows)
    names = {"known": "eight_known_updates", "fresh": "eight_fresh_updates", "old-event": "event_heard_before"}
    found, rows = medians(), []
    for case in CASES:
        name = names.get(case, case.replace("-", "_"))
        cells = [found.get((name, size), ["-", None]) for size in sizes]
        rows.append([case] + [cell[0] for cell in cells] + [cells[2][1] or "0", PEERS.get(case, "-")])
    print("Median time of one round, allocations, and the peers' time in us (Go / foca / al8n, N = 1,000)\n")
    print_table(["case"] + [f"N = {size:,}" for size in sizes] + ["allocations", "peers"], rows)


def simulator():
    sim = built("villein-sim", "sim")
    print("Quiet clusters, after their first push/pull\n")
    for nodes, seconds in ((100, 600), (1_000, 180), (10_000, 30)):
        print(run(sim, "speed", "--nodes", str(nodes), "--seconds", str(seconds)), flush=True)
    with tempfile.TemporaryDirectory() as out:
        text = run(sim, "sweep", "--seeds", "0..2000", "--jobs", "1", "--format=json", "--out", out)
    end = [json.loads(line) for line in text.splitlines()][-1]
    print(json.dumps(end))


def timed(*words):
    """Returns a command's output, CPU seconds and peak memory in kB."""
    with tempfile.NamedTemporaryFile("r") as out:
        text = run("/usr/bin/time", "-o", out.name, "-f", "%U %S %M", *words)
        user, system, peak = out.read().split()[-3:]
    return text, float(user) + float(system), int(peak)


def large():
    sim = built("villein-sim", "sim")
    rows = []
    for name in ("heal-1k", "scale-10k"):
        text, cpu, peak = timed("env", "GLIBC_TUNABLES=glibc.malloc.hugetlb=1", sim, "run", f"scenarios/{name}.toml")
        verdict = [line for line in text.splitlines() if line.startswith(("ok ", "FAILED"))]
        rows.append([name, f"{cpu / 60:.1f}", f"{peak / 2**20:.1f}", " ".join(verdict).replace("ok        ", "")])
    print_table(["scenario", "CPU-minutes", "GiB", "verdict"], rows)


def agents(arguments):
    ours = built("villein-cli", "serf")
    out = os.path.join(TARGET, "agents.json")
    subprocess.run([sys.executable, os.path.join(ROOT, "dev", "bench", "agent_bench.py"), "--a", arguments.serf, "--b", ours,
                    "--label-a", "go", "--label-b", "ours", "--sizes", arguments.sizes, "--rounds", str(arguments.rounds),
                    "--idle", str(arguments.idle), "--out", out], check=True)
    print(open(os.path.splitext(out)[0] + ".md").read())


def commands(arguments):
    """Runs `members` of both programs against the same agent of ours, in a cluster of 100."""
    ours = built("villein-cli", "serf")
    enter_network_namespace()
    with tempfile.TemporaryDirectory() as folder:
        first, *others = cluster = [Agent(ours, folder, f"agent-{number}", f"127.66.0.{number}") for number in range(1, 101)]
        try:
            first.start().connect()
            for agent in others:
                agent.start(f"-join={first.address}").connect()
            wait_until(lambda: len(first.alive()) == len(cluster))
            found = [cost.command([program, "members", first.rpc_option()], arguments.times) for program in (arguments.serf, ours)]
        finally:
            for agent in cluster:
                agent.kill()
    keys = ("max_rss_kb", "wall_ms")
    rows = [[label] + [f"{row[key]:.4g}" for key in keys] for label, row in zip(("go", "ours"), found)]
    rows.append(["ours/go"] + [f"{found[1][key] / found[0][key]:.2f}" for key in keys])
    print_table(["program", "peak memory, kB", "CPU and waiting, ms"], rows)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["core", "simulator", "large", "agents", "commands"], help="table to measure")
    parser.add_argument("--serf", help="original program to compare with (default: HashiCorp's serf from the PATH)")
    parser.add_argument("--sizes", default="25,100", help="numbers of agents (default 25,100)")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of `agents` (default 5)")
    parser.add_argument("--idle", type=int, default=180, help="seconds to measure idle agents, at least one push/pull (default 180)")
    parser.add_argument("--times", type=int, default=21, help="runs of each command (default 21)")
    arguments = parser.parse_args()
    if arguments.what in ("agents", "commands"):
        arguments.serf = arguments.serf or hashicorp_serf()
    {"core": core, "simulator": simulator, "large": large, "agents": lambda: agents(arguments),
     "commands": lambda: commands(arguments)}[arguments.what]()


if __name__ == "__main__":
    main()

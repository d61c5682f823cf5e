#!/usr/bin/env python3
"""Measures the agents and commands of one or two `serf` programs side by side.

    dev/bench/agent_bench.py --a /usr/bin/serf --label-a go --out go.json
    dev/bench/agent_bench.py --a /usr/bin/serf --b target/release/serf --label-a go --label-b ours --sizes 5,25,100 --rounds 3 --out ab.json

The agents run on 127.0.0.0/8 in their own network namespace, so that the counters in /proc/net show only their traffic. If the script may
not create one, it warns that these figures include other traffic. It uses only features of every Serf: flags, signals and RPC.

The programs take turns, and the order changes each round. The table contains medians over all rounds, the JSON file every value. CPU is the
CPU time of the processes, which other work on the machine hardly affects. `foreign_cpu` is the share of the machine that others used.
"""
import argparse
import json
import os
import platform
import subprocess
import sys
import tempfile
import time

from phases import cost, membership, messages, table
from phases.cluster import Cluster, now
from villein.namespace import enter_network_namespace


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--a", required=True, help="a serf program")
    add("--b", help="a second serf program")
    add("--label-a", default="a", help="name of the first program in the table")
    add("--label-b", default="b", help="name of the second program in the table")
    add("--sizes", default="5,25,100", help="numbers of agents (default 5,25,100)")
    add("--rounds", type=int, default=1, help="number of rounds (default 1)")
    add("--phases", default="startup,idle,cli,event,query,burst,leave,fail,cold", help="what to measure (default: everything)")
    add("--mixed", action="store_true", help="also measure a cluster in which both programs alternate")
    add("--idle", type=float, default=60.0, help="seconds to measure idle agents (default 60)")
    add("--settle", type=float, default=20.0, help="seconds to wait before that (default 20)")
    add("--profile", default="lan", help="timing profile of the agents (default lan)")
    add("--log-level", default="warn", help="log level of the agents (default warn)")
    add("--encrypt", default="", help="base64 key for all agents")
    add("--addr-mode", choices=("ip", "port"), default="ip", help="give each agent its own IP or its own ports (default ip)")
    add("--join-window", type=int, default=32, help="joins at the same time (default 32)")
    add("--boot-window", type=int, default=8, help="agents started at the same time (default 8)")
    add("--poll", type=float, default=0.02, help="seconds between polls for full membership (default 0.02)")
    add("--fail-poll", type=float, default=0.1, help="seconds between polls for a failure (default 0.1)")
    add("--fail-reps", type=int, default=3, help="agents to kill (default 3)")
    add("--event-reps", type=int, default=10, help="single user events (default 10)")
    add("--event-gap", type=float, default=1.0, help="seconds between them (default 1)")
    add("--query-reps", type=int, default=5, help="queries (default 5)")
    add("--query-timeout", type=float, default=5.0, help="their timeout in seconds (default 5)")
    add("--burst", type=int, default=200, help="user events in a burst (default 200)")
    add("--cli-reps", type=int, default=30, help="runs of each command (default 30)")
    add("--startup-reps", type=int, default=15, help="starts of a single agent (default 15)")
    add("--out", help="JSON file for all values; a table in .md is written beside it")
    add("--max-busy", type=float, default=0.7, help="skip phases if the idle cluster uses more of the machine; 0 = never (default 0.7)")
    add("--no-netns", action="store_true", help="stay in the current network namespace")
    add("--tmp", help="directory for the agents' logs (default: a temporary one)")
    args = parser.parse_args()
    args.sizes, args.phases = [int(size) for size in args.sizes.split(",") if size], set(args.phases.split(","))
    args.binaries = [(label, os.path.realpath(program)) for label, program in ((args.label_a, args.a), (args.label_b, args.b)) if program]
    if args.b and args.label_a == args.label_b:
        parser.error("--label-a and --label-b must differ")
    return args


def report(text):
    print(text, file=sys.stderr, flush=True)


def busy_share(cluster, settle):
    """Returns the share of the machine that the cluster uses after it has converged."""
    time.sleep(min(5.0, settle))
    cpu, begin = cluster.cpu(), now()
    time.sleep(3.0)
    return (cluster.cpu() - cpu) / (now() - begin) / os.cpu_count()


def run_phases(cluster, args, phases, found):
    """Forms the cluster and runs the phases. Stores their results in `found`."""
    def done(text, *values):
        report("  " + text.format(*map(table.text, values)))

    size = len(cluster.agents)
    found["boot_s"], found["join"] = cluster.boot(), membership.join(cluster)
    done("N={} started in {} s, full membership after {} s", size, found["boot_s"], found["join"]["converge_all_s"])
    if args.max_busy:
        # A cluster that is too large for the machine stays busy with false suspicions, as Go's does at N=200 on two cores.
        found["busy_share"] = busy_share(cluster, args.settle)
        if found["busy_share"] > args.max_busy:
            found["unstable"] = True
            done("the idle cluster uses {} of the machine; skipped the other phases", found["busy_share"])
            return
    if "idle" in phases:
        found["idle"] = cost.idle(cluster, args.idle, args.settle)
        for label, row in found["idle"]["by_label"].items():
            done("idle: " + label + " {} CPU-ms/agent-min, PSS {} kB", row["cpu_ms_per_agent_min"], row["pss_kb"])
    if "cli" in phases:
        one_of_each = {agent.label: agent for agent in reversed(cluster.agents)}
        found["cli"] = {label: cost.members(agent, args.cli_reps) for label, agent in one_of_each.items()}
    if "event" in phases:
        found["event"] = messages.events(cluster, args.event_reps)
        done("event to all: {} s", found["event"]["all_s"])
    if "query" in phases:
        found["query"] = messages.queries(cluster, args.query_reps)
        done("query: all acks {} s, all responses {} s", found["query"]["acks_all_s"], found["query"]["responses_all_s"])
    if "burst" in phases:
        found["burst"] = messages.burst(cluster, args.burst)
        done("burst: {} of {} in {} s, {} CPU-us per delivery",
             *(found["burst"][key] for key in ("delivered", "of", "drain_s", "cpu_us_per_delivery")))
    if "leave" in phases and size > 3:
        found["leave"] = membership.leave(cluster, cluster.agents[-1])
        done("leave seen by all: {} s", found["leave"]["all_s"])
    if "fail" in phases and size > 3:
        found["fail"] = []
        for number in range(min(args.fail_reps, (size - 2) // 2)):
            found["fail"].append(membership.fail(cluster, cluster.live()[-1 - number]))
            done("SIGKILL: first {}, median {}, all {} s", *(found["fail"][-1][key] for key in ("first_s", "median_s", "all_s")))


def run(size, binaries, args, phases, folder, **labels):
    """Returns the results of all phases for one cluster."""
    report(f"[round {labels['round'] + 1}] {' and '.join(label for label, _ in binaries)} N={size} load={os.getloadavg()[0]:.2f}")
    found = {"n": size, "labels": [label for label, _ in binaries], "started": time.time(), **labels}
    cluster = Cluster(size, binaries, args, folder)
    try:
        run_phases(cluster, args, phases, found)
    finally:
        cluster.kill()
    if "cold" in phases:
        cluster = Cluster(size, binaries, args, folder, prefix="c")
        try:
            found["cold"] = membership.cold(cluster)
            report(f"  cold start with -join: full membership after {table.text(found['cold']['cold_converge_s'])} s")
        finally:
            cluster.kill()
    return found


def describe(args, isolated):
    """Returns the header of the JSON document."""
    with open("/proc/cpuinfo") as file:
        model = next((line.split(":")[1].strip() for line in file if line.startswith("model name")), "?")
    binaries = {}
    for label, program in args.binaries:
        version = subprocess.run([program, "version"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout.strip()
        binaries[label] = {"path": program, "version": version, "bytes": os.path.getsize(program)}
    return {"labels": [label for label, _ in args.binaries], "sizes": args.sizes, "argv": sys.argv, "netns": isolated,
            "when": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "machine": {"uname": " ".join(platform.uname()), "cpus": os.cpu_count(), "cpu": model,
                        "mem_kb": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 1024},
            "binaries": binaries, "startup": {}, "runs": []}


def save(doc, path):
    """Updates the table and writes the files."""
    doc["table"] = table.summarize(doc)
    if path:
        with open(path + ".tmp", "w") as file:
            json.dump(doc, file, indent=1)
        os.replace(path + ".tmp", path)
        with open(os.path.splitext(path)[0] + ".md", "w") as file:
            table.write(doc, file)


def measure(args, doc, folder):
    for number in range(args.rounds):
        order = args.binaries[::-1] if number % 2 else args.binaries
        if "startup" in args.phases:
            for binary in order:
                report(f"[round {number + 1}] {binary[0]}: start-up")
                doc["startup"].setdefault(binary[0], []).append(cost.startup(binary, args, folder))
            save(doc, args.out)
        for size in args.sizes:
            for binary in order:
                doc["runs"].append(run(size, [binary], args, args.phases, folder, round=number))
                save(doc, args.out)
            if args.mixed and args.b:
                phases = args.phases - {"cold", "fail", "leave"}
                doc["runs"].append(run(size, args.binaries, args, phases, folder, round=number, mixed=True))
                save(doc, args.out)


def main():
    args = parse_arguments()
    isolated = not args.no_netns and enter_network_namespace()
    if not isolated:
        report("warning: no network namespace of its own; traffic figures include other traffic")
    doc = describe(args, isolated)
    with tempfile.TemporaryDirectory(prefix="agent_bench.") as folder:
        if args.tmp:
            os.makedirs(args.tmp, exist_ok=True)
        measure(args, doc, args.tmp or folder)
    table.write(doc, sys.stdout)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Runs `serf xray` on three real servers of Consul or Nomad, with and without a fault.

    dev/stress/xray_products.py --serf target/release/serf --consul PATH --nomad PATH

A fault must give its finding and the exit code 2 after 20 seconds, and still after two minutes,
when the product lists a lost server as left. Both products are on conda-forge. Each server has its
own network namespace without a route out. Needs `ip`, `nft` and `nsenter`.
"""

import argparse
import concurrent.futures
import json
import subprocess
import tempfile
import time
from pathlib import Path

from villein.agent import wait_until
from villein.lab import Lab, ip
from villein.namespace import enter_network_namespace
from villein.script import finish, parser

# The kinds of findings of which each fault must give one.
FAULTS = {
    "none": set(),
    "killed": {"servers", "gone"},
    "cut-off": {"servers", "split", "disputed"},
    "blocked-link": {"link"},
}
LOOKS_AFTER = (20, 120)


def configuration(product: str, host: int, folder: Path) -> dict[str, object]:
    """Returns the settings of a server that contacts nothing but its peers."""
    peers = [ip(other) for other in (1, 2, 3)]
    common = {"data_dir": f"{folder}/{host}", "bind_addr": ip(host), "disable_update_check": True}
    if product == "consul":
        own = {"node_name": f"s{host}", "server": True, "bootstrap_expect": 3, "retry_join": peers}
        return {**common, **own, "retry_interval": "1s"}
    join = {"retry_join": peers, "retry_interval": "1s"}
    return {
        **common,
        "name": f"s{host}",
        "server": {"enabled": True, "bootstrap_expect": 3, "server_join": join},
        "consul": {"auto_advertise": False, "server_auto_join": False},
    }


def start(lab: Lab, product: str, program: str, host: int) -> subprocess.Popen[bytes]:
    path = Path(lab.folder, f"{host}.json")
    path.write_text(json.dumps(configuration(product, host, Path(lab.folder))))
    flag = "-config-file" if product == "consul" else "-config"
    command = [*lab.prefix(host), program, "agent", f"{flag}={path}"]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def play(args: argparse.Namespace, product: str, fault: str) -> list[tuple[bool, str]]:
    """Returns for each look whether it was right, and its text."""
    if not enter_network_namespace():
        raise SystemExit("network namespaces are not permitted")

    def look(*flags: str) -> subprocess.CompletedProcess[str]:
        command = [args.serf, "xray", f"-as={product}", *flags, ip(1)]
        return subprocess.run(command, capture_output=True, text=True)

    with tempfile.TemporaryDirectory() as folder:
        lab, servers, results = Lab(args, folder, hosts=3), [], []
        try:
            lab.connect()
            servers = [start(lab, product, getattr(args, product), host) for host in lab.hosts]
            if wait_until(lambda: "all agree, 3 alive" in look().stdout, 120, pause=1) is None:
                raise SystemExit(f"the servers of {product} did not form a cluster")
            time.sleep(20)  # Only an elected leader marks servers as left.
            if fault == "killed":
                servers[2].kill()
            elif fault != "none":
                others, match = ((1, 2), "") if fault == "cut-off" else ((2,), "meta l4proto udp")
                lab.cut(3, others, match)
            begin = time.monotonic()
            for after in LOOKS_AFTER:
                time.sleep(max(0, begin + after - time.monotonic()))
                run = look("-links", "-format=json")
                findings = json.loads(run.stdout)["findings"]
                kinds, wanted = {finding["kind"] for finding in findings}, FAULTS[fault]
                is_right = run.returncode == 2 and kinds & wanted if wanted else not run.returncode
                lines = (f"{it['kind']} {it['member'] or ''}: {it['text']}" for it in findings)
                results.append((bool(is_right), f"after {after} s: {'; '.join(lines) or 'agree'}"))
        finally:
            for server in servers:
                server.kill()
                server.wait()
            lab.close()
    return results


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--consul", help="Consul's program")
    options.add_argument("--nomad", help="Nomad's program")
    args, problems = options.parse_args(), []
    cases = [(it, fault) for it in ("consul", "nomad") if getattr(args, it) for fault in FAULTS]
    if not cases:
        options.error("give --consul, --nomad or both")
    with concurrent.futures.ProcessPoolExecutor(len(cases)) as pool:
        futures = [pool.submit(play, args, *case) for case in cases]
        for (product, fault), future in zip(cases, futures, strict=True):
            for is_right, text in future.result():
                print(f"{product}, {fault}, {text}", flush=True)
                problems += [] if is_right else [f"{product}, {fault}"]
    finish(problems)


if __name__ == "__main__":
    main()

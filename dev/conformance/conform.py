#!/usr/bin/env python3
"""Runs scenarios with real agents, and checks that the simulator predicts what they do.

A scenario fails if three runs of three differ, unless known.toml lists the difference.
README.md has the method.

Exit codes: 0 all agree; 1 some differ, or an agent has crashed; 2 some could not be run.
"""

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from enum import StrEnum
from pathlib import Path

from compare import Prediction
from network import IN_NEW_NAMESPACES
from scenario import Scenario, Unsupported
from simulated import Simulator
from traces import Trace

HERE = Path(__file__).resolve().parent
RUNS = 3
# Many starts at once would delay the agents that already run. This many seconds per node lie
# between two scenarios.
START_INTERVAL = 0.15
# Seconds that a real run may take beyond the end of its scenario.
OVERTIME_MAX = 600
LINES_SHOWN = 8


class Verdict(StrEnum):
    AGREES = "agrees"
    KNOWN = "known"
    DIFFERS = "DIFFERS"
    UNSUPPORTED = "unsupported"
    ERROR = "ERROR"


class Runner:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.known = tomllib.loads((HERE / "known.toml").read_text())
        self.starting = threading.Lock()
        self.simulating = threading.Semaphore(os.cpu_count() or 1)

    def load(self, path: Path) -> Scenario:
        """Reads a scenario. A misspelt key is an error, and must not count as unsupported."""
        # `sim` has no command that only reads a file, but it checks `--node` right after that.
        words = [self.options.sim, "run", str(path)]
        error = subprocess.run([*words, "--node=?"], capture_output=True, text=True).stderr
        if 'unknown node "?"' not in error:
            raise RuntimeError(error.strip() or f"{self.options.sim} is not the simulator")
        return Scenario(path)

    def prepare_logs(self, scenario: Scenario) -> list[Path]:
        """Returns the log of each run. The trace beside it is valid only for this text."""
        digest = hashlib.sha256(f"{scenario.path}{scenario.text}".encode()).hexdigest()
        stem = f"{scenario.path.stem}.{digest[:8]}"
        logs = [self.options.out / f"{stem}.{number + 1}.log" for number in range(RUNS)]
        if not self.options.reuse:
            for log in logs:
                log.with_suffix(".json").unlink(missing_ok=True)
        return logs

    def run_real(self, scenario: Scenario, log: Path) -> Trace:
        saved = log.with_suffix(".json")
        if saved.exists():
            return Trace.from_json(saved.read_text())
        with self.starting:
            time.sleep(START_INTERVAL * len(scenario.names))
        with tempfile.TemporaryDirectory() as folder, log.open("w") as file:
            words = [*IN_NEW_NAMESPACES, sys.executable, "-B", str(HERE / "real.py")]
            words += [str(scenario.path), folder, self.options.serf]
            limit = scenario.until + OVERTIME_MAX
            process = subprocess.run(words, stdout=subprocess.PIPE, stderr=file, timeout=limit)
        if process.returncode != 0:
            raise RuntimeError("\n".join(log.read_text().splitlines()[-LINES_SHOWN:]))
        saved.write_bytes(process.stdout)
        return Trace.from_json(process.stdout.decode())

    def judge(self, path: Path, report: list[str]) -> Verdict:
        scenario = self.load(path)
        simulator = Simulator(self.options.sim, scenario, self.options.set)
        if simulator.overrides:
            report.append(f"simulated with the agent's {', '.join(simulator.overrides)}")
        with self.simulating:
            prediction = Prediction(simulator)
        known = next((it for name, it in self.known.items() if path.resolve().match(name)), None)
        verdict = Verdict.DIFFERS
        for number, log in enumerate(self.prepare_logs(scenario), 1):
            trace = self.run_real(scenario, log)
            with self.simulating:
                lines = trace.defects or prediction.differences(trace)
            if not lines:
                return Verdict.AGREES
            report.append(f"run {number}, with a lag of up to {trace.lag:.2f} s: {log}")
            report.extend(f"  {line}" for line in lines[:LINES_SHOWN])
            if len(lines) > LINES_SHOWN:
                report.append(f"  and {len(lines) - LINES_SHOWN} more differences")
            if trace.defects:
                return Verdict.DIFFERS
            if known and all(re.search(known["lines"], it) for it in lines):
                report.append(f"  known cause: {known['cause']}")
                verdict = Verdict.KNOWN
        return verdict

    def check(self, path: Path) -> Verdict:
        report: list[str] = []
        try:
            verdict = self.judge(path, report)
        except Unsupported as error:
            verdict = Verdict.UNSUPPORTED
            report.append(f"the runner does not support: {error}")
        except Exception as error:  # The other scenarios may have run for an hour by now.
            verdict = Verdict.ERROR
            report.extend(f"{type(error).__name__}: {error}".splitlines())
        print("\n    ".join([f"{verdict:12}{path}", *report]) + "\n", end="", flush=True)
        return verdict


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    target = HERE.parents[1] / "target"
    add("paths", nargs="+", type=Path, help="scenarios, or directories that are searched for them")
    for name in ("serf", "sim"):
        default = os.environ.get(name.upper(), str(target / "release" / name))
        add(f"--{name}", default=default, help=f"default: ${name.upper()} or target/release/{name}")
    add("--set", action="append", default=[], help="KEY=VALUE for the simulator only")
    add("--jobs", type=int, default=20, help="scenarios at a time (default: 20)")
    add("--out", type=Path, default=target / "conformance", help="the folder for logs and traces")
    add("--reuse", action="store_true", help="skip the real runs that have a trace in --out")
    add("--skip-unsupported", action="store_true", help="do not count such scenarios as errors")
    options = parser.parse_args()
    # Debian has `nft` there, outside the PATH of ordinary users.
    os.environ["PATH"] += ":/usr/sbin"
    for program in (options.serf, options.sim, "ip", "nft", "mount", "unshare"):
        if not shutil.which(program):
            parser.error(f"the program {program} is missing")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    try:
        options.out.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        parser.error(f"--out: {error}")
    return options


def main() -> int:
    options = parse_options()
    files = []
    for path in options.paths:
        files += sorted(path.rglob("*.toml")) if path.is_dir() else [path]
    with ThreadPoolExecutor(options.jobs) as pool:
        counts = Counter(pool.map(Runner(options).check, dict.fromkeys(files)))
    print(", ".join(f"{verdict}: {counts[verdict]}" for verdict in Verdict))
    if options.skip_unsupported:
        del counts[Verdict.UNSUPPORTED]
    if not counts:
        print("no scenario was run", file=sys.stderr)
    if not counts or counts[Verdict.ERROR] or counts[Verdict.UNSUPPORTED]:
        return 2
    return 1 if counts[Verdict.DIFFERS] else 0


if __name__ == "__main__":
    sys.exit(main())

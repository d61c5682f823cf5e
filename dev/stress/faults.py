#!/usr/bin/env python3
"""Makes each file operation of a real agent fail once, and checks that the agent survives and loses nothing.

    dev/stress/faults.py --serf target/release/serf

The agent runs under strace, which must be installed, with a tags file, a keyring file and a snapshot. It is asked to change tags and keys
and to send events. In each run one call on these files (open, write, fsync, fdatasync, ftruncate, rename) fails with ENOSPC, EIO, EROFS or
EACCES: the k-th of its kind, or all from the k-th on. strace counts per thread, and an agent starts a thread when there is something to
write, so most runs fail more than one call.

The agent must stay a member, give the reason of each failure, and log at most once that the snapshot cannot be written. After a SIGKILL the
files must hold what was acknowledged, or a later change that was refused: if only the directory could not be synced, the new content stays.
The next agent, without faults, must read the files and accept all changes. The agents are at 127.79.1.1. Exit code 1: a check failed.
"""
import base64
import json
import os
import re
import shutil
import sys
import tempfile
import time

from keyring import changed, same_ring
from villein import proc, script
from villein.agent import Agent, NotReady
from villein.rpc import RpcError

CALLS = ("openat", "write", "fsync", "fdatasync", "ftruncate", "rename")
ERRORS = {"ENOSPC": "no space left on device", "EIO": "input/output error", "EROFS": "read-only file system", "EACCES": "permission denied"}
KEYS = [base64.b64encode(bytes([number]) * 32).decode() for number in range(2)]
FILES = ("tags", "keyring", "snapshot")
TROUBLE = "[ERR] serf: Failed to update snapshot: "


class Fault(Exception):
    """A check that failed."""


class Faulty(Agent):
    """An agent whose file operations may fail."""

    def __init__(self, program, folder):
        super().__init__(program, folder, "faulty", "127.79.1.1", "-profile=local")
        self.options = ["-profile=local"] + [f"-{option}={self.path(kind)}" for option, kind in zip(("tags-file", "keyring-file", "snapshot"), FILES)]

    def begin(self, inject=None):
        """Starts the agent, with strace if something is to be injected, and waits for it."""
        prefix = []
        if inject:
            # Only calls on these files count. A directory is synced through its descriptor.
            paths = [word for kind in FILES for word in ("-P", self.path(kind), "-P", self.path(kind) + ".new")] + ["-P", self.folder]
            prefix = ["strace", "-f", "-q", "-o", self.path("trace"), "-e", f"trace={','.join(CALLS)}", *paths, "-e", inject]
        return self.start(prefix=prefix).connect(limit=20)

    def change(self, command, body):
        """Returns why the agent refuses a change, or `None`."""
        try:
            self.rpc.call(command, **body)
        except RpcError as error:
            return str(error)

    def content(self, kind):
        with open(self.path(kind)) as file:
            return json.load(file)

    def trace(self):
        with open(self.path("trace"), errors="replace") as file:
            return file.read()

    def kill(self):
        # strace ends with the agent, but the agent does not end with strace.
        for child in proc.children(self.process.pid) if self.process else ():
            os.kill(child, 9)
            self.process.wait()
        super().kill()


def changes(number):
    """Yields requests; each one causes one or more calls on each file."""
    yield "tags", {"Tags": {"a": str(number)}, "DeleteTags": []}
    yield "event", {"Name": "e", "Payload": b"", "Coalesce": False}
    yield "install-key", {"Key": KEYS[1]}
    yield "tags", {"Tags": {"b": str(number)}, "DeleteTags": ["a"]}
    yield "event", {"Name": "e", "Payload": b"", "Coalesce": False}
    yield "use-key", {"Key": KEYS[1]}
    yield "use-key", {"Key": KEYS[0]}
    yield "remove-key", {"Key": KEYS[1]}


def prepare(agent):
    """Resets the agent's files."""
    for name in os.listdir(agent.folder):
        os.remove(os.path.join(agent.folder, name))
    for kind, value in (("tags", {"role": "web"}), ("keyring", [KEYS[0]])):
        with open(agent.path(kind), "w") as file:
            json.dump(value, file)
    open(agent.path("snapshot"), "w").close()


def count_calls(agent):
    """Returns how many calls of each kind one thread makes at most in a run without faults."""
    prepare(agent)
    agent.begin("inject=chroot:error=EIO")
    try:
        for command, body in changes(1):
            if error := agent.change(command, body):
                raise SystemExit(f"refused without a fault: {error}")
    finally:
        agent.kill()
    counts = {}
    for thread, call in re.findall(r"^(\d+) +(\w+)\(", agent.trace(), re.M):
        threads = counts.setdefault(call, {})
        threads[thread] = threads.get(thread, 0) + 1
    return {call: max(threads.values()) for call, threads in counts.items() if call in CALLS}


def run(agent, call, error, when, totals):
    """Runs an agent with a fault, and then one without."""
    prepare(agent)
    try:
        agent.begin(f"inject={call}:error={error}:when={when}")
    except NotReady:
        # An agent that cannot read its files or open its snapshot must not start.
        agent.kill()
        if ERRORS[error] not in agent.log():
            raise Fault(f"does not start and gives no reason: {agent.log()[-400:]}")
        totals["starts refused"] += 1
        return
    try:
        tags, rings = request_changes(agent, ERRORS[error], totals)
        check_live(agent, totals)
    finally:
        agent.kill()
    ring, kept = agent.content("keyring"), agent.content("tags")
    if kept not in tags or not any(same_ring(ring, other) for other in rings):
        raise Fault(f"acknowledged {tags[0]} and {rings[0]}, but the files hold {kept} and {ring}")
    try:
        check_next(agent.begin(), kept)
    finally:
        agent.kill()


def request_changes(agent, reason, totals):
    """Requests all changes. Returns the tags and keyrings that the files may hold: the last acknowledged one and those refused since."""
    tags, rings = [{"role": "web"}], [[KEYS[0]]]
    in_use = KEYS[0]
    for command, body in changes(1):
        # A switch that cannot be saved has no effect, and the key that is still in use cannot be removed.
        if command == "remove-key" and body["Key"] == in_use:
            continue
        refused = agent.change(command, body)
        if command == "use-key" and not refused:
            in_use = body["Key"]
        if command == "tags":
            new = {name: value for name, value in {**tags[0], **body["Tags"]}.items() if name not in body["DeleteTags"]}
            tags = tags + [new] if refused else [new]
        elif command.endswith("-key"):
            # As in HashiCorp's Serf, a key stays in the keyring in memory if the file cannot be written.
            new = changed(rings[-1], (command, body["Key"]))
            rings = rings + [new] if refused else [new]
        if refused:
            totals["changes refused"] += 1
            if command != "event" and reason not in refused:
                raise Fault(f"refused without the reason: {refused}")
    return tags, rings


def check_live(agent, totals):
    """Checks the running agent after its faults."""
    members, log = agent.members(), agent.log()
    if [status for status, _ in members.values()] != ["alive"]:
        raise Fault(f"is not a member any more: {members}")
    logged = log.count(TROUBLE)
    totals["snapshots not written"] += logged > 0
    # If one write succeeds and the next one fails, that is a new failure.
    if logged > 1 + log.count("the snapshot is written again"):
        raise Fault(f"logs {logged} times that the snapshot cannot be written")
    totals["calls refused"] += agent.trace().count("(INJECTED)")


def check_next(agent, tags):
    """Checks the agent that reads the files afterwards, without faults."""
    shown = agent.members()[agent.name][1]
    if shown != tags:
        raise Fault(f"the next agent shows the tags {shown}, the file holds {tags}")
    for command, body in changes(2):
        if refused := agent.change(command, body):
            raise Fault(f"the next agent refuses {refused}")
    if agent.content("keyring") != [KEYS[0]]:
        raise Fault("the keyring file differs from the acknowledged keys")
    left = set(os.listdir(agent.folder)) - {f"{agent.name}.{kind}" for kind in (*FILES, "snapshot.new", "log", "trace")}
    if left:
        raise Fault(f"files left behind: {left}")


def main():
    arguments = script.parser(__doc__).parse_args()
    if not shutil.which("strace"):
        sys.exit("strace is not installed")
    totals = {"runs": 0, "calls refused": 0, "changes refused": 0, "snapshots not written": 0, "starts refused": 0}
    begin, problems = time.monotonic(), []
    with tempfile.TemporaryDirectory() as folder:
        agent = Faulty(arguments.serf, folder)
        counts = count_calls(agent)
        for call, error, when in [(call, error, f"{number}{more}") for call, count in counts.items() for number in range(1, count + 1)
                                  for error in ERRORS for more in ("", "+")]:
            try:
                run(agent, call, error, when, totals)
            except Fault as fault:
                problems.append(f"{call} {error} when={when}: {fault}")
            totals["runs"] += 1
    print(json.dumps({"calls on the files, per thread": counts, **totals, "seconds": round(time.monotonic() - begin, 1)}, indent=2))
    if not totals["calls refused"] or totals["calls refused"] < totals["runs"] - totals["starts refused"]:
        problems.append("some faults did not happen")
    script.finish(problems)


if __name__ == "__main__":
    main()

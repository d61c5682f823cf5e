"""A host with its disk, and the process of its agent."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Coroutine
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import agent_config
from commands import Connection, Refused, give
from network import Network, run
from observer import HANDLER, Observer
from scenario import Scenario, Step, Table
from traces import Layer
from villein.original import hashicorp_serf

POLL_INTERVAL = 0.01
DISK_BYTES = 1 << 20
USUAL_EXITS = (0, 1, -signal.SIGKILL, -signal.SIGTERM)


class Member(NamedTuple):
    status: str
    address: str
    tags: dict[str, str]


class Site:
    """What all hosts of a run share."""

    def __init__(self, scenario: Scenario, folder: Path, serf: str) -> None:
        run("mount", "-n", "-t", "tmpfs", "none", folder)
        self.scenario, self.folder, self.serf = scenario, folder, serf
        tables = [*scenario.nodes.values(), *(it.keys for it in scenario.steps)]
        self.original: str = hashicorp_serf() if any(map(agent_config.is_hashicorp, tables)) else ""
        self.network = Network(scenario, folder)
        self.observer = Observer(folder, scenario.until)
        self.tasks: list[asyncio.Task[None]] = []

    def spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self.tasks.append(asyncio.create_task(work))
        return self.tasks[-1]

    def raise_errors_of_tasks(self) -> None:
        for task in self.tasks:
            if task.done():
                task.result()


@dataclass(eq=False)
class Host:
    site: Site
    name: str
    # The name and the settings of the current or next agent.
    member: str
    node: Table
    process: subprocess.Popen[bytes] | None = None
    is_paused: bool = False
    # Set once a step has asked for the end of the process.
    is_ending: bool = False
    has_moved: bool = False

    @property
    def address(self) -> str:
        return self.site.scenario.address(self.name, self.has_moved)

    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def send(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)

    def kill(self) -> None:
        self.is_ending = True
        if self.process:
            self.process.kill()
            self.process.wait()

    def disk(self) -> Path:
        owner = self.member if self.node.get("disk_follows") == "name" else self.name
        path = self.site.folder / owner
        if not path.exists():
            path.mkdir()
            if self.site.scenario.hosts_of("disk_full"):
                run("mount", "-n", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "none", path)
        return path

    def fill_disk(self) -> None:
        with contextlib.suppress(OSError):
            (self.disk() / "ballast").write_bytes(bytes(DISK_BYTES))

    def free_disk(self) -> None:
        (self.disk() / "ballast").unlink(missing_ok=True)

    def erase_disk(self) -> None:
        for file in self.disk().iterdir():
            file.unlink()

    def config(self) -> Table:
        scenario, node = self.site.scenario, self.node
        config = agent_config.settings(scenario, node) | agent_config.files(node, self.disk())
        config["node_name"] = self.member
        config["event_handlers"] = [HANDLER, *agent_config.handlers(node)]
        # An agent that is bound to an address does not follow its host.
        if not node.get("any_address", True) and self.name not in scenario.hosts_of("move"):
            config["bind"] = self.address
        return config

    def start(self, *flags: str) -> None:
        site = self.site
        path = site.folder / f"{self.name}.json"
        path.write_text(json.dumps(self.config()))
        program = site.original if agent_config.is_hashicorp(self.node) else site.serf
        reader, writer = os.pipe()
        with site.network.inside(self.name):
            self.process = subprocess.Popen(
                [program, "agent", f"-config-file={path}", *flags],
                stdout=writer,
                stderr=writer,
                env=site.observer.environment(self.name),
            )
        os.close(writer)
        self.is_paused = self.is_ending = False
        site.spawn(self.watch(self.member, self.process, reader))

    async def watch(self, member: str, process: subprocess.Popen[bytes], log: int) -> None:
        observer = self.site.observer
        await observer.read_log(self.name, member, log)
        while process.poll() is None:
            await asyncio.sleep(POLL_INTERVAL)
        observer.log(self.name, f"exit code {process.returncode}")
        if process.returncode not in USUAL_EXITS:
            observer.trace.defects.append(f"{self.name}: exit code {process.returncode}")
        if self.process is process and not self.is_ending:
            observer.record(Layer.EXIT, self.name, "", "shutdown")

    @contextlib.asynccontextmanager
    async def connect(self) -> AsyncIterator[Connection]:
        """Waits for an agent that is starting. Raises `EOFError` if none runs."""
        while True:
            if not self.runs():
                raise EOFError
            with self.site.network.inside(self.name):
                stream = socket.socket()
            if stream.connect_ex(("127.0.0.1", 7373)) == 0:
                break
            stream.close()
            await asyncio.sleep(POLL_INTERVAL)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        rpc = Connection(*await asyncio.open_connection(sock=stream))
        with contextlib.closing(rpc.writer):
            await rpc.call("handshake", Version=1)
            yield rpc

    async def members(self) -> dict[str, Member]:
        """Returns the member list, which is empty if no agent runs."""
        members = {}
        with contextlib.suppress(OSError, EOFError):
            async with self.connect() as rpc:
                for it in (await rpc.fetch("members"))["Members"]:
                    tags = {tag: value.decode() for tag, value in it["Tags"].items()}
                    address = socket.inet_ntoa(it["Addr"][-4:])
                    members[it["Name"].decode()] = Member(it["Status"].decode(), address, tags)
        return members

    def is_alive_in(self, members: dict[str, Member]) -> bool:
        member = members.get(self.member)
        return member is not None and (member.status, member.address) == ("alive", self.address)

    async def command(self, step: Step) -> None:
        """Gives a command, and records its reply. There is none if the process ends first."""
        observer = self.site.observer
        self.is_ending |= step.verb == "leave"
        reply: str | None
        try:
            async with self.connect() as rpc:
                if "rotate" in step.keys:
                    reply = await self.rotate(step.keys)
                else:
                    reply = await give(rpc, self.site.scenario, step)
        except Refused as error:
            observer.log(self.name, f"error: {step.verb}: {error}")
            reply = "refused"
        except (OSError, EOFError):
            return
        if reply:
            observer.log(self.name, f"reply: {step.verb}: {reply}")
            observer.record(Layer.REPLY, self.name, step.verb, reply)

    async def rotate(self, keys: Table) -> str:
        """Runs the real command, because the procedure is not a part of the agent."""
        words = [self.site.serf, "keys", f"-rotate={agent_config.key(keys['rotate'])}"]
        words += [f"-{it}={keys[it]}" for it in ("patience", "grace") if it in keys]
        with self.site.network.inside(self.name):
            process = subprocess.Popen(words, stdout=subprocess.PIPE, text=True)
        try:
            output, _ = await asyncio.to_thread(process.communicate)
        finally:
            process.kill()
        self.site.observer.log(self.name, output)
        return "done" if process.returncode == 0 else "failed"

    async def join(self, targets: list[str]) -> None:
        if targets:
            keys = {"targets": targets, "replay": self.node.get("replay", False)}
            await self.command(Step(0, "join", keys))

"""Runs one scenario with real agents, and prints the trace. Their logs go to standard error.

conform.py starts this script in new namespaces, so all agents end with it.
"""

import argparse
import asyncio
import os
import random
import re
import signal
from pathlib import Path

from agent_config import is_hashicorp
from host import Host, Member, Site
from network import is_in_new_namespaces
from scenario import COMMAND_VERBS, NETWORK_VERBS, Scenario, Step, Table, seconds
from traces import Trace

# All times are in seconds. The kernel takes up to one to notice a new link.
LINKS_UP = 1.5
FORMING_MAX = 120
# Until the handlers have got the events of the cluster's formation.
SETTLING = 4.0
# HashiCorp's agent does not flush the members that it learns this soon after its start.
SNAPSHOT_FLUSH = 0.7
# The simulator advances a rolling restart at the same interval.
POLL_INTERVAL = 0.1
# For a command to reach its agent before the next step does, and for a burst of events.
COMMAND_LEAD, EVENTS_LEAD = 0.02, 5.0


class Cluster:
    def __init__(self, site: Site, options: argparse.Namespace) -> None:
        self.site, self.options = site, options
        self.scenario, self.network, self.observer = site.scenario, site.network, site.observer
        self.hosts = [Host(site, it, it, dict(node)) for it, node in self.scenario.nodes.items()]

    def select(self, words: str | list[str]) -> list[Host]:
        return [self.hosts[self.scenario.names.index(it)] for it in self.scenario.select(words)]

    def others(self, host: Host) -> list[Host]:
        """Returns the other running hosts of the same cluster."""
        running = [it for it in self.hosts if it is not host and it.runs()]
        return [it for it in running if it.node.get("label") == host.node.get("label")]

    def usual_targets(self, host: Host) -> list[str]:
        return [it.address for it in self.others(host)[:1]]

    def restart(self, host: Host, keys: Table) -> None:
        host.kill()
        host.member = keys.get("as", host.name)
        host.node |= {it: keys[it] for it in ("like", "wire") if it in keys}
        self.network.power_on(host.name)
        if keys.get("disk") == "lost":
            host.erase_disk()
        joins = self.scenario.start != "apart" and "retry_join" not in host.node
        targets = self.scenario.targets(keys.get("join", self.usual_targets(host) if joins else []))
        if self.options.join_flag:
            host.start(*(f"-join={it}" for it in targets))
        else:
            host.start()
            self.site.spawn(host.join(targets))

    def act(self, host: Host, verb: str, keys: Table) -> None:
        match verb:
            case "crash":
                host.kill()
            case "stop":
                host.is_ending = True
                host.send(signal.SIGTERM)
            case "pause" | "resume":
                host.is_paused = verb == "pause"
                host.send(signal.SIGSTOP if host.is_paused else signal.SIGCONT)
            case "restart":
                self.restart(host, keys)
            case "unplug" | "plug":
                self.network.ip(host.name, f"link set eth0 {'up' if verb == 'plug' else 'down'}")
            case "move":
                old, host.has_moved = host.address, not host.has_moved
                self.network.move(host.name, old, host.address, keys.get("keep_old", False))
            case "disk_full":
                host.fill_disk()
            case "disk_freed":
                host.free_disk()

    async def is_accepted(self, host: Host) -> bool:
        """Has the condition of sim/src/world/rolling.rs."""
        members = await host.members()
        peers = [it for it in self.others(host) if not it.is_paused and it.is_alive_in(members)]
        for peer in peers:
            if not host.is_alive_in(await peer.members()):
                return False
        return host.runs() and (bool(peers) or not self.others(host))

    async def roll(self, hosts: list[Host], step: Step) -> None:
        """Plans each part from the planned time of the last, so that delays do not add up."""
        keys, planned = step.keys, step.at

        async def advance(time: float) -> None:
            nonlocal planned
            planned += time
            await self.observer.wait_until(planned)

        onto = self.select(keys["onto"]) if "onto" in keys else hosts
        for old, new in zip(hosts, onto, strict=True):
            await self.perform(Step(planned, keys.get("end", "stop"), old.name))
            await asyncio.sleep(COMMAND_LEAD)
            while old.runs():
                await advance(POLL_INTERVAL)
            await advance(seconds(keys.get("down", "1s")))
            await self.perform(Step(planned, "restart", keys | {"nodes": new.name, "as": old.name}))
            await advance(POLL_INTERVAL)
            while not await self.is_accepted(new):
                await advance(POLL_INTERVAL)
            await advance(seconds(keys.get("wait", "0s")))

    async def perform(self, step: Step) -> None:
        self.observer.log("step", f"{step.verb} {step.value}")
        if step.verb in NETWORK_VERBS:
            return self.network.perform(step)
        hosts = self.select(step.keys["nodes"])
        if step.verb in COMMAND_VERBS:
            is_brief = step.verb == "event" and not any(it.is_paused for it in hosts)
            commands = [self.site.spawn(it.command(step)) for it in hosts]
            await asyncio.wait(commands, timeout=EVENTS_LEAD if is_brief else COMMAND_LEAD)
        elif step.verb == "rolling":
            self.site.spawn(self.roll(hosts, step))
        else:
            if step.keys.get("power"):
                self.network.power_off([it.name for it in hosts])
            for host in hosts:
                self.act(host, step.verb, step.keys)

    async def form(self, hosts: list[Host]) -> None:
        """Forms a cluster that starts "joined"."""
        for host in hosts:
            host.start()
            if not await host.members():
                raise SystemExit(f"the agent of {host.name} does not start")
            if is_hashicorp(host.node) and host.node.get("snapshot"):
                await asyncio.sleep(SNAPSHOT_FLUSH)
            await host.join(self.usual_targets(host))
            await asyncio.sleep(random.uniform(0, self.options.age / len(hosts)))
        async with asyncio.timeout(FORMING_MAX):
            for host in hosts:
                while len(await host.members()) < len(hosts):
                    await asyncio.sleep(POLL_INTERVAL)
        await asyncio.sleep(SETTLING + random.uniform(0, self.options.age))

    async def start_apart(self, hosts: list[Host]) -> None:
        """Starts the agents in turn. Join targets come first: simulated ones listen at once."""

        async def join_within_a_second(host: Host) -> None:
            await self.observer.wait_until(random.random())
            await host.join(self.usual_targets(host))

        retries = [it.node["retry_join"] for it in hosts if "retry_join" in it.node]
        seeds = {address for it in retries for address in self.scenario.targets(it["targets"])}
        for host in sorted(hosts, key=lambda it: it.address not in seeds):
            host.start()
            first = next(it for it in hosts if it.node.get("label") == host.node.get("label"))
            if self.scenario.start == "join" and "retry_join" not in host.node and host != first:
                self.site.spawn(join_within_a_second(host))
            await host.members()

    def describe(self, name: str, member: Member) -> str:
        """Words a member as the simulator's final views do."""
        state = member.status
        if member.address != self.scenario.address(name):
            state += f" at {member.address}"
        if member.tags != self.scenario.nodes[name].get("tags", {}):
            tags = " ".join(f"{tag}={value}" for tag, value in sorted(member.tags.items()))
            state += f" with {tags}" if tags else " without tags"
        return state

    async def record_view(self, host: Host) -> None:
        host.send(signal.SIGCONT)
        members = (await host.members()).items()
        view = {name: self.describe(name, member) for name, member in members}
        self.observer.trace.views[host.name] = view

    async def run(self) -> Trace:
        scenario, observer = self.scenario, self.observer
        self.site.spawn(observer.read_handlers())
        await self.network.name_server.start()
        await asyncio.sleep(LINKS_UP)
        hosts = [it for it in self.hosts if not it.node.get("down")]
        first = [it for it in scenario.steps if it.at == 0 and it.verb in NETWORK_VERBS]
        if scenario.start == "joined":
            for step in (it for it in first if it.verb == "dns"):
                self.network.perform(step)
            await self.form(hosts)
        for step in first:
            self.network.perform(step)
        observer.begin()
        self.site.spawn(observer.measure_lag())
        if scenario.start != "joined":
            await self.start_apart(hosts)
        for step in (it for it in scenario.steps if it not in first):
            await observer.wait_until(step.at)
            await self.perform(step)
        await observer.wait_until(scenario.until)
        # A paused agent must be resumed to be asked, which the others would notice.
        for host in sorted(self.hosts, key=lambda it: it.is_paused):
            await self.record_view(host)
        self.site.raise_errors_of_tasks()
        return observer.trace


def options_in(scenario: Scenario) -> argparse.Namespace:
    """Parses the lines such as `# conform: --age=30`, which README.md describes."""
    parser = argparse.ArgumentParser(prog="# conform:")
    parser.add_argument("--age", type=float, default=0)
    parser.add_argument("--join-flag", action="store_true")
    return parser.parse_args(" ".join(re.findall(r"^# conform: (.*)", scenario.text, re.M)).split())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("serf")
    arguments = parser.parse_args()
    if not is_in_new_namespaces():
        parser.error("this needs new namespaces: run conform.py")
    os.umask(0o077)
    scenario = Scenario(arguments.file)
    cluster = Cluster(Site(scenario, arguments.folder, arguments.serf), options_in(scenario))
    print(asyncio.run(cluster.run()).to_json())


if __name__ == "__main__":
    main()

"""One network namespace for each host, on a bridge without a route out.

Faults are filters on the bridge, because a filter on the sender would give it an error.
Delays and rates are in `slow_links.py`.
"""

import contextlib
import ctypes
import os
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import name_server
from scenario import Route, Scenario, Step, Table
from slow_links import SlowLinks, open_tap

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
UDP_HEADER_BYTES = 8
# A host without power, which has the addresses that the scenario gives to no node.
NOBODY = "*"
# Precedes a command that creates a `Network`. The shell reaps orphans: an agent would wait for the
# zombies of killed handlers.
IN_NEW_NAMESPACES = [
    *("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"),
    *("bash", "-c", '"$@"; exit $?', "init"),
]


def is_in_new_namespaces() -> bool:
    return os.getppid() == 1 and len(Path("/proc/net/route").read_text().splitlines()) <= 1


def run(*words: str | Path, text: str = "") -> None:
    subprocess.run(words, input=text, text=True, check=True)


def checked(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "cannot change the network namespace")


def current_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def replace_rules(family: str, hook: str, rules: list[str]) -> None:
    head = [f"table {family} faults {{", f"chain all_faults {{ type filter hook {hook} priority 0;"]
    run("nft", "-f", "-", text="\n".join(["flush ruleset", *head, *rules, "}", "}", ""]))


def dropped_by(link: Table) -> Iterator[str]:
    """Yields the nftables expressions for the packets that a link drops."""
    if (block := link.get("block", "none")) != "none" and not link.get("stateful"):
        yield "ether type ip" if block == "all" else f"ip protocol {block}"
    if loss := round(float(link.get("loss", "0%").rstrip("%")) * 100):
        yield f"ether type ip numgen random mod 10000 <= {loss - 1}"
    if link.get("mtu", "none") != "none":
        yield f"udp length > {link['mtu'] + UDP_HEADER_BYTES}"


class Network:
    def __init__(self, scenario: Scenario, folder: Path) -> None:
        self.scenario = scenario
        self.name_server = name_server.NameServer(scenario)
        self.cuts: set[Route] = set()
        self.links: dict[Route, Table] = defaultdict(dict)
        self.powered_off = {NOBODY}
        self.ports = {name: f"p{it}" for it, name in enumerate([*scenario.names, NOBODY])}
        self.hub = current_namespace()
        self.namespaces = {name: self.new_namespace() for name in self.ports}
        self.slow_links = SlowLinks(scenario)
        self.connect_hosts()
        files = {"resolv.conf": f"nameserver {name_server.ADDRESS}", "nsswitch.conf": "hosts: dns"}
        for name, line in files.items():
            (folder / name).write_text(line + "\n")
            run("mount", "-n", "--bind", folder / name, f"/etc/{name}")
        self.filter_bridge()
        self.filter_hosts()

    def new_namespace(self) -> int:
        checked(LIBC.unshare(CLONE_NEWNET))
        namespace = current_namespace()
        checked(LIBC.setns(self.hub, CLONE_NEWNET))
        return namespace

    def connect_hosts(self) -> None:
        scenario = self.scenario
        lines = ["link add hub address 02:00:00:00:00:01 up type bridge"]
        lines += [f"addr add {name_server.ADDRESS}/8 dev hub"]
        for name, port in self.ports.items():
            if scenario.has_slow_links() and name != NOBODY:
                self.slow_links.port_taps[name] = open_tap(port)
                with self.inside(name):
                    self.slow_links.host_taps[name] = open_tap("eth0")
                lines += [f"link set {port} up master hub"]
            else:
                path = f"/proc/{os.getpid()}/fd/{self.namespaces[name]}"
                lines += [f"link add {port} up master hub type veth peer name eth0 netns {path}"]
        run("ip", "-batch", "-", text="\n".join(lines))
        owned = {scenario.address(it, moved) for it in scenario.names for moved in (False, True)}
        unused = set(re.findall(r"\b10\.\d+\.\d+\.\d+", scenario.text)) - owned
        for name in self.ports:
            addresses = unused if name == NOBODY else {scenario.address(name)}
            lines = [f"addr add {it}/8 dev eth0" for it in addresses]
            self.ip(name, "link set lo up", *lines, "link set eth0 up")
        if scenario.has_slow_links():
            self.slow_links.start()

    @contextlib.contextmanager
    def inside(self, host: str) -> Iterator[None]:
        """Sockets and processes that are created in this block belong to the host."""
        checked(LIBC.setns(self.namespaces[host], CLONE_NEWNET))
        try:
            yield
        finally:
            checked(LIBC.setns(self.hub, CLONE_NEWNET))

    def ip(self, host: str, *lines: str) -> None:
        with self.inside(host):
            run("ip", "-batch", "-", text="\n".join(lines))

    def power_off(self, hosts: list[str]) -> None:
        self.powered_off.update(hosts)
        self.filter_bridge()

    def power_on(self, host: str) -> None:
        if host in self.powered_off:
            self.ip(host, "neigh flush all")
            self.powered_off.remove(host)
            self.filter_bridge()

    def move(self, host: str, old: str, new: str, keeps_old: bool) -> None:
        lines = [f"addr del {old}/8 dev eth0", f"addr add {new}/8 dev eth0"]
        # A kept address is reachable, but on no interface, or the agent would stay there.
        lines += [f"route replace local {old} dev lo"]
        if not keeps_old:
            lines += [f"route del local {old} dev lo"]
        self.ip(host, *lines)

    def perform(self, step: Step) -> None:
        match step.verb:
            case "dns":
                self.name_server.answers |= step.value
                return
            case "uplink":
                self.slow_links.set_uplink(self.scenario.select(step.value["nodes"]), step.value)
                return
            case "cut":
                self.cuts |= self.scenario.across(step.value)
            case "cut_one_way":
                self.cuts |= self.scenario.routes(step.value)
            case "heal" if step.value == "all":
                self.cuts.clear()
            case "heal":
                self.cuts -= self.scenario.across(step.value)
            case "link":
                for route in self.scenario.routes(step.value):
                    self.links[route].update(step.value)
                if "delay" in step.value:
                    self.slow_links.set_delay(self.scenario.routes(step.value), step.value["delay"])
                self.filter_hosts()
        self.filter_bridge()

    def filter_bridge(self) -> None:
        drops = defaultdict(set, {"ether type ip": self.cuts.copy()})
        for route, link in self.links.items():
            for packets in dropped_by(link):
                drops[packets].add(route)
        rules = [f"{way}ifname {self.ports[it]} drop" for it in self.powered_off for way in "io"]
        for packets, routes in drops.items():
            if pairs := ", ".join(f"{self.ports[a]} . {self.ports[b]}" for a, b in routes):
                rules.append(f"iifname . oifname {{ {pairs} }} {packets} drop")
        replace_rules("bridge", "forward", rules)

    def filter_hosts(self) -> None:
        """Installs the stateful filters, which need the connection tracking of the receiver."""
        if not any("stateful" in it.keys for it in self.scenario.steps):
            return
        for host in self.scenario.names:
            rules = ["ct state established accept"]
            for (sender, receiver), link in self.links.items():
                block = link.get("block", "none")
                if receiver == host and link.get("stateful") and block != "none":
                    packets = "" if block == "all" else f"ip protocol {block}"
                    rules.append(f"ip saddr {self.scenario.address(sender)} {packets} drop")
            with self.inside(host):
                replace_rules("ip", "input", rules)

#!/usr/bin/env python3
"""Hides a fault in a cluster of seven real agents, runs `serf why` on h1, and checks the cause and the host that it names.

    dev/stress/why.py --serf target/release/serf
    dev/stress/why.py --serf target/release/serf --original /usr/bin/serf --faults killed,mtu

Each host has its own network namespace, and each fault its own cluster. Needs `ip`, `nft` and `nsenter`.
"""
import concurrent.futures
import contextlib
import json
import pathlib
import signal
import subprocess
import tempfile
import threading
import time

from villein.agent import KEYS, wait_until
from villein.lab import Lab, ip, mac
from villein.namespace import enter_network_namespace
from villein.rpc import Rpc
from villein.script import finish, parser


def crash_loop(lab):
    def repeat():
        while lab.holders[3].poll() is None:
            lab.start(3)
            time.sleep(4)
            lab.agents[3].kill()
            time.sleep(2)
    threading.Thread(target=repeat, daemon=True).start()
    time.sleep(12)


def limit(lab, host, limits):
    subprocess.run(["prlimit", f"--pid={lab.agents[host].process.pid}", limits], check=True)


def send_events(lab, host, count):
    lab.agents[host].connect()
    for number in range(count):
        lab.agents[host].rpc.call("event", Name="deploy", Payload=b"%0400d" % number, Coalesce=False)


def full_disk(lab):
    disk = f"{lab.folder}/disk"
    script = f"mkdir {disk} && mount -t tmpfs -o size=64k none {disk} && (sleep 2; cat /dev/zero >{disk}/full &) & sleep 0.5; exec \"$@\""
    lab.agents[3].kill()
    lab.agents[3].start(f"-snapshot={disk}/snapshot", joins=[lab.agents[1]], prefix=[*lab.prefix(3), "unshare", "-m", "sh", "-c", script, "sh"])
    time.sleep(4)
    # Appending succeeds until the file needs another block.
    while "no space left" not in lab.agents[3].log():
        send_events(lab, 1, 1)
        time.sleep(0.01)


def stuck_handler(lab):
    lab.start(3, "-event-handler=user=sleep 70")
    time.sleep(2)
    send_events(lab, 1, 20)
    time.sleep(25)


def leak_rpc(lab):
    lab.agents[3].kill()
    lab.agents[3].start(joins=[lab.agents[1]], prefix=[*lab.prefix(3), "prlimit", "--nofile=128"]).connect()
    lab.leaked = []
    with contextlib.suppress(OSError, EOFError):
        while len(lab.leaked) < 100:
            lab.leaked.append(Rpc(lab.agents[3].rpc_address))


def miss_rotation(lab):
    """Restarts h6 with the old key alone, after the others have begun to use a new one."""
    for words in (["-install", KEYS[1]], ["-use", KEYS[1]]):
        lab.serf("keys", *words)
    lab.start(6)
    time.sleep(20)


def unplug_rack(lab):
    for host in (5, 6, 7):
        lab.run(host, "ip link set eth0 down")


def stateful_firewall(lab, host, closed):
    rules = f"ct state established accept; iif eth0 meta l4proto {closed} th dport 7946 drop;"
    lab.run(host, f"nft 'table ip lab {{ chain in {{ type filter hook input priority 0; {rules} }}; }}'")


def jumbo_frames(lab):
    """All hosts have an MTU of 9000, and the switch port of h2 has 1500."""
    for host in lab.hosts:
        subprocess.run(f"ip link set v{host} mtu 9000", shell=True, check=True)
        lab.run(host, "ip link set eth0 mtu 9000")
    lab.drop(2, "meta length gt 1500")
    for host in lab.hosts:
        lab.drop(host, f"ip saddr {ip(2)} meta length gt 1500")


def duplicate_ip(lab):
    """The others send the packets for h5 to another machine, which has no agent."""
    lab.agents[7].process.send_signal(signal.SIGINT)
    time.sleep(5)
    lab.run(7, f"ip addr add {ip(5)}/24 dev eth0")
    for host in (1, 2, 3, 4, 6):
        lab.run(host, f"ip neigh replace {ip(5)} lladdr {mac(7)} dev eth0")


def cut_asker_for_a_while(lab):
    lab.cut(1, range(2, 8))
    time.sleep(30)
    for host in lab.hosts:
        lab.run(host, "nft flush ruleset")
    time.sleep(30)


def second_interface(lab: Lab) -> None:
    """h3 routes to h4 and h5 through a second interface, so rp_filter drops their packets on the first."""
    subprocess.run(f"ip link add w3 type veth peer name eth1 netns {lab.holders[3].pid} && ip link set w3 master hub up", shell=True, check=True)
    lab.run(3, f"ip addr add {ip(33)}/32 dev eth1 && ip link set eth1 up && ip route add {ip(4)}/31 dev eth1 src {ip(33)}")
    lab.run(3, "echo 1 >/proc/sys/net/ipv4/conf/eth0/rp_filter; echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter")


def lossy_site_line(lab: Lab) -> None:
    for host in (5, 6, 7):
        lab.cut(host, range(1, 5), "numgen random mod 100 lt 15")


def flood_gossip(lab: Lab) -> None:
    """Direct sends would keep up, so h3 is limited to gossip."""
    config = pathlib.Path(lab.folder, "gossip-only.json")
    config.write_text('{"disable_direct_send": true}')
    lab.start(3, f"-config-file={config}")
    time.sleep(2)
    send_events(lab, 3, 4000)


def crash_and_restart(lab: Lab) -> None:
    lab.agents[5].kill()
    wait_until(lambda: "failed" in lab.serf("members").stdout)
    lab.start(5)


def outgoing_packets_lost(lab: Lab) -> None:
    """h1 and h2 share a VM that damages all packets on their way out."""
    for host in range(3, 8):
        lab.drop(host, f"ip saddr {{ {ip(1)}, {ip(2)} }}")


def ban(lab: Lab) -> None:
    for host in (1, 2, 3, 4, 5, 7):
        lab.drop(host, f"ip saddr {ip(6)}")
        lab.run(host, f"nft 'table ip lab {{ chain out {{ type filter hook output priority 0; ip daddr {ip(6)} drop; }}; }}'")


def spokes(lab: Lab) -> None:
    for host in range(2, 7):
        lab.cut(host, range(host + 1, 8))


def public(number: int) -> str:
    return f"10.78.0.{number}"


def public_addresses(lab: Lab) -> None:
    """All hosts advertise a public address and join through private ones. The public ones fail between h1 and h2."""
    for host in lab.hosts:
        lab.run(host, f"ip addr add {public(host)}/24 dev eth0")
    for host in lab.hosts:
        lab.start(host, "-bind=0.0.0.0:7946", f"-advertise={public(host)}:7946", f"-retry-join={ip(1)}", f"-retry-join={ip(2)}")
    wait_until(lambda: lab.serf("members", "-status=alive").stdout.count("10.78.0.") == len(lab.hosts), pause=1)
    for host, other in ((1, 2), (2, 1)):
        lab.drop(host, f"ip saddr {public(other)}")


# Each fault with its cause, its host (`None` for any), and the function that injects it.
FAULTS = {
    "stopped-at-times": ("frozen", "h3", lambda lab: lab.freeze(3, 9, 14)),
    "one-neighbour": ("partial-link", "h5", lambda lab: lab.cut(5, (2, 3, 4, 6, 7))),
    "loss": ("loss", "h7", lambda lab: lab.cut(7, range(1, 7), "numgen random mod 2 0")),
    "mtu": ("mtu", "h2", lambda lab: lab.drop(2, "meta length gt 400")),
    "one-way": ("one-way-link", "h2", lambda lab: lab.drop(5, f"ip saddr {ip(2)}")),
    "killed": ("process-dead", "h6", lambda lab: lab.agents[6].kill()),
    "copied-address": ("same-address", "h6", lambda lab: None),
    "starved": ("frozen", "h4", lambda lab: lab.freeze(4, 1.5, 0.5)),
    "no-udp": ("udp-blocked", "h4", lambda lab: lab.drop(4, "meta l4proto udp")),
    "other-key": ("wrong-key", "h6", lambda lab: lab.start(6, key=KEYS[1])),
    "changed-address": ("same-address", "h7", lambda lab: lab.start(7, f"-advertise={ip(3)}")),
    "other-label": ("wrong-label", "h7", lambda lab: lab.start(7, "-label=staging")),
    "no-key": ("wrong-key", "h7", lambda lab: lab.start(7, key="")),
    "unplugged": ("host-down", "h3", lambda lab: lab.run(3, "ip link set eth0 down")),
    "no-tcp": ("tcp-blocked", "h5", lambda lab: lab.drop(5, "tcp dport 7946")),
    "renamed": ("renamed", "h6", lambda lab: lab.start(6, "-node=h6-new")),
    "restarted": ("restarted", "h5", lambda lab: lab.start(5)),
    "left": ("left", "h4", lambda lab: lab.agents[4].process.send_signal(signal.SIGINT)),
    "asker-without-udp": ("udp-blocked", "h1", lambda lab: lab.drop(1, "meta l4proto udp")),
    "asker-with-mtu": ("mtu", "h1", lambda lab: lab.drop(1, "meta length gt 400")),
    "crash-loop": ("restart-loop", "h3", crash_loop),
    "container": ("wrong-address", "h6", lambda lab: None),
    "no-descriptors": ("cannot-accept", "h3", lambda lab: limit(lab, 3, "--nofile=3")),
    "missed-rotation": ("wrong-key", "h6", miss_rotation),
    "disk-full": ("disk-error", "h3", full_disk),
    "handler-hangs": ("handler-stuck", "h3", stuck_handler),
    "event-flood": ("event-flood", None, flood_gossip),
    "duplicate-name": ("duplicate-name", "h3", lambda lab: (lab.serf("leave", lab.agents[7].rpc_option()), lab.start(7, "-node=h3"))),
    "rpc-leak": ("rpc-refused", "h3", leak_rpc),
    "rack": ("host-down", None, unplug_rack),
    "no-tcp-anywhere": ("tcp-blocked", "h1", lambda lab: [lab.drop(host, "tcp dport 7946") for host in lab.hosts]),
    "asker-was-cut-off": ("unknown", "h1", cut_asker_for_a_while),
    "stateful-firewall": ("udp-blocked", "h5", lambda lab: stateful_firewall(lab, 5, "udp")),
    "stateful-firewall-both-ports": ("udp-blocked", "h5", lambda lab: stateful_firewall(lab, 5, "{ tcp, udp }")),
    "jumbo-frames": ("mtu", "h2", jumbo_frames),
    "duplicate-ip": ("one-way-link", "h5", duplicate_ip),
    "second-interface": ("one-way-link", "h3", second_interface),
    "site-line-loss": ("loss", "h5", lossy_site_line),
    "crashed": ("crashed", "h5", crash_and_restart),
    "outgoing-packets-lost": ("one-way-link", "h1", outgoing_packets_lost),
    "banned": ("partial-link", "h6", ban),
    "spokes": ("partial-link", "h2", spokes),
    "public-addresses": ("partial-link", "h1", public_addresses),
    "none": (None, None, lambda lab: None),
}
FROM_THE_START = {"copied-address": {6: [f"-advertise={ip(3)}"]}, "container": {6: ["-advertise=10.77.0.99"]}}
# Only the sender's report shows that the other direction works, and HashiCorp's agents send none.
WITH_ORIGINALS = {"one-way": ("partial-link", "h2")}
# An agent without descriptors can neither accept connections nor open them, and reports both.
FURTHER_FINDINGS = {"no-descriptors": [("shortage", "h3")]}


def play(arguments, fault):
    """Returns the output of `serf why`, and the seconds from the fault until it was printed."""
    if not enter_network_namespace():
        raise SystemExit("network namespaces are not permitted")
    with tempfile.TemporaryDirectory() as folder:
        lab = Lab(arguments, folder)
        try:
            lab.build(FROM_THE_START.get(fault, {}))
            # A restart is only recognised if the name was listed for some seconds before.
            time.sleep(10)
            FAULTS[fault][2](lab)
            begin = time.monotonic()
            time.sleep(arguments.wait)
            return json.loads(lab.serf("why", "-format=json").stdout), time.monotonic() - begin
        finally:
            lab.close()


def main():
    options = parser(__doc__)
    options.add_argument("--original", help="HashiCorp's program, for the hosts h2, h4 and h6")
    options.add_argument("--faults", default=",".join(FAULTS), help="faults to hide (default %(default)s)")
    options.add_argument("--wait", type=float, default=10, help="seconds between the fault and the command (default 10)")
    arguments, problems = options.parse_args(), []
    faults = arguments.faults.split(",")
    if unknown := set(faults) - set(FAULTS):
        options.error(f"unknown faults: {', '.join(sorted(unknown))}")
    with concurrent.futures.ProcessPoolExecutor(10, max_tasks_per_child=1) as pool:
        for fault, (reply, seconds) in zip(faults, pool.map(play, [arguments] * len(faults), faults)):
            print(f"{fault}: after {seconds:.0f} s, {reply['answered']} of {reply['asked']} answered")
            for line in [finding["text"] for key in ("findings", "changes", "undecided") for finding in reply[key]] + reply["notes"]:
                print(f"    {line}", flush=True)
            wanted = (arguments.original and WITH_ORIGINALS.get(fault)) or FAULTS[fault][:2]
            shown = reply["findings"] + (reply["changes"] if wanted[0] in ("left", "restarted") else [])
            found = [(finding["cause"], wanted[1] and finding["member"]) for finding in shown]
            if (found or [(None, None)]) != [wanted, *FURTHER_FINDINGS.get(fault, [])]:
                problems.append(f"{fault}: {found}")
            if any(len(finding["text"].split()) > 100 for finding in shown):
                problems.append(f"{fault}: a finding has over 100 words")
            if fault == "public-addresses" and any("join addresses" in note for note in reply["notes"]):
                problems.append(f"{fault}: a member's join address counts as unknown")
    finish(problems)


if __name__ == "__main__":
    main()

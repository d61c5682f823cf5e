"""Clusters of three agents, the first of which is attacked."""
import os
import select
import socket
import time

from villein.agent import GOSSIP_PORT, Agent, NotReady, wait_until

OTHER_KEY = "l4ZkaypGLT8AsB0LBldthw=="


def member(program, folder, name, ip, *options):
    """An agent with a snapshot and an event handler."""
    return Agent(program, folder, name, ip, f"-snapshot={os.path.join(folder, name)}.snapshot", "-event-handler=user:tick=cat >/dev/null",
                 "-retry-interval=1s", *options)


class Cluster:
    """Three agents; the first one is the victim."""

    def __init__(self, program, folder, net, prefix, options, victim_options):
        self.agents = [member(program, folder, f"{prefix}{n}", f"127.78.{net}.{n}", *(victim_options if n == 1 else options))
                       for n in (1, 2, 3)]
        self.victim, self.packets, self.encrypted, self.memory_at_rest = self.agents[0], [], bool(options), None

    def start(self, seconds):
        """Records packets for some seconds, then forms the cluster."""
        self.packets = record(self.agents, seconds)
        self.victim.start(joins=self.agents[1:2]).connect()
        names = {agent.name for agent in self.agents}
        for agent in self.agents:
            if wait_until(lambda: agent.alive() == names, pause=0.1) is None:
                raise NotReady(f"{agent.name} sees {sorted(agent.alive())}, expected {sorted(names)}:\n{agent.log()[-3000:]}")

    def kill(self):
        for agent in self.agents:
            agent.kill()


def record(agents, seconds):
    """Starts the agents and returns the packets that the first one receives. It listens behind a socket that copies them, and leaves at the end."""
    first, *others = agents
    behind = first.ip[:first.ip.rindex(".")] + ".101"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as tap:
        tap.bind((first.ip, GOSSIP_PORT))
        for agent in others:
            agent.start(joins=others[:1]).connect()
        first.start(joins=others[:1], bind=behind).connect()
        packets, end, events = [], time.monotonic() + seconds, 0
        while time.monotonic() < end:
            if select.select([tap], [], [], 0.1)[0]:
                packets.append(tap.recv(65536))
                tap.sendto(packets[-1], (behind, GOSSIP_PORT))
            elif events < 20:
                others[events % len(others)].rpc.call("event", Name=f"recorded-{events}", Payload=b"x" * 100, Coalesce=False)
                events += 1
    first.rpc.call("leave")
    first.process.wait(timeout=60)
    first.kill()
    if len(packets) < 20:
        raise SystemExit(f"recorded only {len(packets)} packets, expected at least 20")
    return packets

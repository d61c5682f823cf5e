"""A cluster of agents, and requests to all of them."""
import selectors
import time

from villein import proc
from villein.agent import Agent

now = time.monotonic


class Cluster:
    """Agents that run the given `(label, program)` pairs in turn."""

    def __init__(self, size, binaries, args, folder, prefix="n"):
        self.args, self.agents = args, []
        options = [f"-log-level={args.log_level}", f"-profile={args.profile}"] + ([f"-encrypt={args.encrypt}"] if args.encrypt else [])
        for number in range(size):
            label, program = binaries[number % len(binaries)]
            ip, ports = f"127.0.{1 + number // 250}.{1 + number % 250}", {}
            if args.addr_mode == "port":
                ip, ports = "127.0.0.1", {"gossip_port": 20000 + number, "rpc_port": 40000 + number}
            self.agents.append(Agent(program, folder, f"{prefix}{number:04}", ip, *options, **ports))
            self.agents[-1].label = label

    def boot(self):
        """Starts all agents, a few at a time. Returns the seconds that took."""
        begin, window = now(), self.args.boot_window
        for first in range(0, len(self.agents), window):
            group = self.agents[first:first + window]
            for agent in group:
                agent.start()
            for agent in group:
                agent.connect()
        return now() - begin

    def live(self):
        return [agent for agent in self.agents if agent.process and agent.process.poll() is None]

    def cpu(self):
        """Returns the CPU seconds of all live agents."""
        return sum(proc.cpu(agent.process.pid) for agent in self.live())

    def connect(self):
        """Connects to the live agents that have no connection."""
        for agent in self.live():
            if not agent.rpc:
                agent.connect()

    def disconnect(self):
        for agent in self.agents:
            agent.disconnect()

    def kill(self):
        for agent in self.agents:
            agent.kill()


def until_all(agents, holds, begin, limit, poll, command, **body):
    """Polls the agents until `holds(response)` is true for each. Returns the seconds since `begin`, one value per successful agent."""
    seconds, rest = [], list(agents)
    while rest and now() - begin < limit:
        requests = [(agent, agent.rpc.send(command, **body)) for agent in rest]
        rest = [agent for agent, seq in requests if not holds(agent.rpc.wait(seq))]
        seconds += [now() - begin] * (len(requests) - len(rest))
        if rest:
            time.sleep(poll)
    return seconds


def middle(seconds):
    """Returns the median of ascending times, or `None`."""
    return seconds[len(seconds) // 2] if seconds else None


def last(seconds, count):
    """Returns the last of ascending times, or `None` if there are fewer than `count`."""
    return seconds[-1] if len(seconds) == count else None


class Streams:
    """Event streams of all agents, of type `user` or `query`."""

    def __init__(self, cluster, kind):
        self.cluster, self.kind, self.selector = cluster, kind, selectors.DefaultSelector()

    def __enter__(self):
        self.cluster.connect()
        self.agents = self.cluster.live()
        for agent in self.agents:
            agent.rpc.send("stream", Type=self.kind)
            self.selector.register(agent.rpc.socket, selectors.EVENT_READ, agent)
        self.skip(1.0)
        return self

    def __exit__(self, *_):
        self.selector.close()
        self.cluster.disconnect()

    def receive(self, timeout=0.5):
        """Yields the next responses, each with its agent."""
        for key, _ in self.selector.select(timeout):
            for response in key.data.rpc.receive():
                if response.error and response.command != "respond":
                    raise SystemExit(f"{response.command}: {response.error}")
                yield key.data, response

    def events(self, prefix):
        """Yields the next events whose name has the prefix, each with its agent."""
        for agent, response in self.receive():
            if response.command == "stream" and response.body and response.body["Name"].startswith(prefix):
                yield agent, response.body

    def skip(self, seconds):
        """Drops everything that arrives within this time."""
        end = now() + seconds
        while now() < end:
            for _ in self.receive(0.1):
                pass

"""A cluster of real agents with one network namespace for each host, and the faults of its network."""
import signal
import subprocess
import threading
import time

from villein.agent import KEYS, Agent, wait_until


def ip(number):
    return f"10.77.0.{number}"


def mac(number):
    return f"02:77:00:00:00:{number:02x}"


class Lab:
    """The hosts h1, h2 and so on, on one bridge, each with an agent. The caller's namespace reaches them all."""

    def __init__(self, arguments, folder, hosts=7, originals=(2, 4, 6)):
        """`originals` are the hosts that run HashiCorp's Serf if `arguments.original` names it."""
        self.arguments, self.folder, self.holders, self.agents = arguments, folder, {}, {}
        self.hosts, self.originals = range(1, hosts + 1), originals

    def connect(self):
        """Creates the hosts and their network."""
        subprocess.run(f"ip link add hub address {mac(250)} type bridge && ip addr add {ip(250)}/24 dev hub && ip link set hub up", shell=True, check=True)
        for number in self.hosts:
            holder = subprocess.Popen(["unshare", "-n", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            holder.stdout.readline()
            self.holders[number] = holder
            subprocess.run(f"ip link add v{number} type veth peer name eth0 address {mac(number)} netns {holder.pid} && ip link set v{number} master hub up",
                           shell=True, check=True)
            self.run(number, f"ip addr add {ip(number)}/24 dev eth0 && ip link set eth0 up && ip link set lo up")
        # All namespaces share one ARP table of 1,024 entries. Permanent ones do not count.
        for prefix, device in [([], "hub"), *((self.prefix(number), "eth0") for number in self.hosts)]:
            lines = (f"neigh replace {ip(other)} lladdr {mac(other)} dev {device}\n" for other in [*self.hosts, 250])
            subprocess.run([*prefix, "ip", "-batch", "-"], input="".join(lines), text=True, check=True)

    def build(self, settings):
        """Creates the hosts, starts their agents, and waits until these are one cluster."""
        self.connect()
        for number in self.hosts:
            self.start(number, *settings.get(number, ()))
        if wait_until(lambda: self.serf("members").stdout.count(":7946") == len(self.hosts), pause=1) is None:
            raise SystemExit(f"the cluster did not form:\n{self.agents[1].log()}")

    def prefix(self, number):
        return ["nsenter", "-n", "-t", str(self.holders[number].pid)]

    def run(self, number, line):
        subprocess.run([*self.prefix(number), "sh", "-c", line], check=True)

    def serf(self, command, *words):
        return subprocess.run([*self.prefix(1), self.arguments.serf, command, self.agents[1].rpc_option(), *words], text=True, capture_output=True)

    def start(self, number, *options, key=KEYS[0]):
        """Starts the agent of a host, or replaces it. `options` override the usual ones."""
        if number in self.agents:
            self.agents[number].kill()
        program = self.arguments.original if self.arguments.original and number in self.originals else self.arguments.serf
        self.agents[number] = Agent(program, self.folder, f"h{number}", ip(number), f"-encrypt={key}", "-retry-interval=5s")
        self.agents[number].start(*options, joins=[self.agents[1]], prefix=self.prefix(number))

    def drop(self, number, match):
        """Drops the matching packets that arrive at a host."""
        self.run(number, f"nft 'table ip lab {{ chain in {{ type filter hook input priority 0; iif eth0 {match} drop; }}; }}'")

    def cut(self, one, others, match=""):
        for other in others:
            self.drop(one, f"ip saddr {ip(other)} {match}")
            self.drop(other, f"ip saddr {ip(one)} {match}")

    def freeze(self, number, stands, runs):
        def repeat(process=self.agents[number].process):
            while process.poll() is None:
                for sign, seconds in ((signal.SIGSTOP, stands), (signal.SIGCONT, runs)):
                    process.send_signal(sign)
                    time.sleep(seconds)
        threading.Thread(target=repeat, daemon=True).start()

    def close(self):
        for process in [*self.agents.values(), *self.holders.values()]:
            process.kill()

"""Agents of any Serf program as child processes, each on its own loopback address."""
import os
import subprocess
import time

from villein import proc
from villein.rpc import Rpc

GOSSIP_PORT, RPC_PORT = 7946, 7373
# Encryption keys of 32 bytes.
KEYS = ["HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=", "T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s=",
        "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4="]


class NotReady(SystemExit):
    """An agent that ended or did not answer in time. If nothing catches it, the script ends with its message."""


def wait_until(holds, limit=60.0, pause=0.02):
    """Polls until `holds()` is true. Returns the elapsed seconds, or `None` after `limit` seconds."""
    begin = time.monotonic()
    while not holds():
        if time.monotonic() - begin > limit:
            return None
        time.sleep(pause)
    return time.monotonic() - begin


class Agent:
    """One agent. It can be started and ended any number of times; its files are named after it."""

    def __init__(self, program, folder, name, ip, *options, gossip_port=GOSSIP_PORT, rpc_port=RPC_PORT):
        self.program, self.folder, self.name, self.ip, self.options = program, folder, name, ip, options
        self.gossip_port, self.address, self.rpc_address = gossip_port, f"{ip}:{gossip_port}", (ip, rpc_port)
        self.process = self.rpc = None
        self.log_start = 0

    def path(self, kind):
        return os.path.join(self.folder, f"{self.name}.{kind}")

    def start(self, *options, joins=(), bind=None, prefix=()):
        """Starts the process. `bind` is an IP to listen on instead of the advertised one, `prefix` a command that runs the agent."""
        self.rpc_address = (bind or self.ip, self.rpc_address[1])
        command = [*prefix, self.program, "agent", f"-node={self.name}", f"-bind={bind or self.ip}:{self.gossip_port}",
                   self.rpc_option(), *self.options, *options]
        command += [f"-advertise={self.address}"] if bind else []
        command += [f"-retry-join={peer.address}" for peer in joins if peer is not self]
        with open(self.path("log"), "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        return self

    def rpc_option(self):
        """Returns the option with which commands reach the agent."""
        return "-rpc-addr=%s:%d" % self.rpc_address

    def connect(self, limit=60.0):
        """Waits until the RPC port answers. Keeps the client as `rpc`."""
        def answers():
            try:
                self.rpc = Rpc(self.rpc_address)
            except OSError:
                if self.process.poll() is None:
                    return False
                raise NotReady(f"{self.name} ended with exit code {self.process.returncode}:\n{self.log()[-2000:]}")
            return True
        if wait_until(answers, limit, pause=0.0005) is None:
            raise NotReady(f"{self.name} did not answer within {limit:.0f} s:\n{self.log()[-2000:]}")
        return self

    def disconnect(self):
        if self.rpc:
            self.rpc.close()
            self.rpc = None

    def kill(self):
        """Ends the process with SIGKILL."""
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None
        self.disconnect()

    def memory(self):
        """Returns the anonymous memory in KiB. Pages of the program are shared by all agents and do not count."""
        return proc.memory(self.process.pid)["anon_kb"]

    def members(self):
        """Returns the status and the tags of each member by its name."""
        return {member["Name"].decode(): (member["Status"].decode(), {key: value.decode() for key, value in (member["Tags"] or {}).items()})
                for member in self.rpc.call("members")["Members"]}

    def alive(self):
        """Returns the names of the members that are alive."""
        return {name for name, (status, _) in self.members().items() if status == "alive"}

    def mark_log(self):
        """Makes `log` start here."""
        self.log_start = os.path.getsize(self.path("log"))

    def log(self):
        with open(self.path("log"), "rb") as file:
            file.seek(self.log_start)
            return file.read().decode(errors="replace")

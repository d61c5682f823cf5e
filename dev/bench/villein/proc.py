"""Reads statistics of processes, the machine and the network namespace from /proc."""
import os
import re
import time

TICKS = os.sysconf("SC_CLK_TCK")


def numbers(path):
    """Returns the lines `Name: number` of a file."""
    with open(path) as file:
        return {name: int(value) for name, value in re.findall(r"^(\w+):\s+(\d+)", file.read(), re.M)}


def cpu(pid):
    """Returns the CPU seconds of a process, in nanosecond resolution."""
    return time.clock_gettime((~pid << 3) | 2)


def stat(pid):
    """Returns the fields of /proc/PID/stat from the state on."""
    with open(f"/proc/{pid}/stat") as file:
        return file.read().rsplit(")", 1)[1].split()


def user_and_system(pid):
    """Returns the CPU seconds in user mode and in the kernel, in ticks of 10 ms."""
    return [int(ticks) / TICKS for ticks in stat(pid)[11:13]]


def memory(pid):
    """Returns the memory of a process in KiB, and its number of threads."""
    pages, status = numbers(f"/proc/{pid}/smaps_rollup"), numbers(f"/proc/{pid}/status")
    return {"rss_kb": pages["Rss"], "pss_kb": pages["Pss"], "uss_kb": pages["Private_Clean"] + pages["Private_Dirty"],
            "anon_kb": pages["Anonymous"], "hwm_kb": status["VmHWM"], "threads": status["Threads"]}


def wakeups(pid):
    """Returns the number of voluntary context switches of all threads of a process."""
    return sum(numbers(f"/proc/{pid}/task/{thread}/status")["voluntary_ctxt_switches"] for thread in os.listdir(f"/proc/{pid}/task"))


def descriptors(pid):
    """Returns the number of open file descriptors."""
    return len(os.listdir(f"/proc/{pid}/fd"))


def children(pid):
    """Returns the state of each child process by its pid; `Z` is a zombie."""
    found = {}
    for child in filter(str.isdigit, os.listdir("/proc")):
        try:
            state, parent = stat(child)[:2]
        except OSError:  # It ended just now.
            continue
        if int(parent) == pid:
            found[int(child)] = state
    return found


def machine():
    """Returns the CPU seconds that all processes used, and those that the hypervisor took."""
    with open("/proc/stat") as file:
        user, nice, system, _, _, irq, softirq, steal = [int(ticks) / TICKS for ticks in file.readline().split()[1:9]]
    return user + nice + system + irq + softirq, steal


def network():
    """Returns counters of the loopback device, UDP and TCP."""
    with open("/proc/net/dev") as file:
        sent = next(line for line in file if line.strip().startswith("lo:")).split(":")[1].split()[8:10]
    with open("/proc/net/snmp") as file:
        lines = [line.split() for line in file]
    count = {names[0] + name: int(value) for names, values in zip(lines[::2], lines[1::2]) for name, value in zip(names[1:], values[1:])}
    return {"lo_bytes": int(sent[0]), "lo_packets": int(sent[1]), "udp_out": count["Udp:OutDatagrams"],
            "udp_drops": count["Udp:RcvbufErrors"] + count["Udp:InErrors"],
            "tcp_segs": count["Tcp:OutSegs"], "tcp_opens": count["Tcp:ActiveOpens"]}

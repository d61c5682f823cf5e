"""Measures CPU, memory and traffic of idle agents, and the cost of commands."""
import os
import statistics
import subprocess
import tempfile
import time

from phases.cluster import Cluster, now
from villein import proc
from villein.rpc import Rpc

TIME = "/usr/bin/time"


def medians(rows):
    """Returns the median of each column."""
    return {key: statistics.median(row[key] for row in rows) for key in rows[0]}


def sample(groups):
    """Returns CPU seconds, CPU seconds in user mode and in the kernel, and wake-ups of each group of agents."""
    found = {}
    for label, agents in groups.items():
        pids = [agent.process.pid for agent in agents]
        user, system = map(sum, zip(*map(proc.user_and_system, pids)))
        found[label] = sum(map(proc.cpu, pids)), user, system, sum(map(proc.wakeups, pids))
    return found


def idle(cluster, seconds, settle):
    """Measures the idle agents of each program, without any RPC connection."""
    cluster.disconnect()
    time.sleep(settle)
    groups = {}
    for agent in cluster.live():
        groups.setdefault(agent.label, []).append(agent)
    samples, machine, network, begin = sample(groups), proc.machine(), proc.network(), now()
    time.sleep(seconds)
    passed, sent = now() - begin, {key: value - network[key] for key, value in proc.network().items()}
    used, stolen = (after - before for before, after in zip(machine, proc.machine()))
    by_label, total = {}, 0.0
    for label, after in sample(groups).items():
        cpu, user, system, wakeups = (new - old for old, new in zip(samples[label], after))
        count, memory = len(groups[label]), [proc.memory(agent.process.pid) for agent in groups[label]]
        total += cpu
        by_label[label] = {"agents": count, "cpu_ms_per_agent_min": cpu * 1000 * 60 / passed / count,
                           "cpu_user_share": user / (user + system) if user + system else None,
                           "wakeups_per_agent_s": wakeups / passed / count, **medians(memory),
                           "pss_total_mb": sum(row["pss_kb"] for row in memory) / 1024, "rss_max_kb": max(row["rss_kb"] for row in memory)}
    share, per_agent = passed * os.cpu_count(), passed * len(cluster.live())
    return {"window_s": passed, "foreign_cpu": max(0.0, used - total) / share, "steal": stolen / share,
            "lo_bytes_per_agent_s": sent["lo_bytes"] / per_agent, "lo_packets_per_agent_s": sent["lo_packets"] / per_agent,
            "udp_out_per_agent_s": sent["udp_out"] / per_agent, "tcp_segs_per_agent_s": sent["tcp_segs"] / per_agent,
            "tcp_opens_per_agent_min": sent["tcp_opens"] * 60 / per_agent, "udp_drops": sent["udp_drops"], "by_label": by_label}


def command(words, count):
    """Runs a command `count` times. Measures wall time, CPU, peak memory (with GNU time) and output size."""
    wall, cpu, peak = [], [], []
    for _ in range(count):
        with tempfile.TemporaryFile() as out:
            begin = now()
            process = subprocess.Popen(words, stdout=out, stderr=subprocess.DEVNULL)
            _, process.returncode, usage = os.wait4(process.pid, 0)
            wall.append(now() - begin)
            cpu.append(usage.ru_utime + usage.ru_stime)
            size = out.seek(0, 2)
        if os.path.exists(TIME):
            # `usage.ru_maxrss` includes the memory of this script, from which the process was forked.
            text = subprocess.run([TIME, "-f", "%M", *words], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True).stderr
            peak.append(int(text.split()[-1]))
    return {"wall_ms": 1000 * statistics.median(wall), "wall_p90_ms": 1000 * sorted(wall)[int(count * .9)],
            "cpu_ms": 1000 * statistics.mean(cpu), "max_rss_kb": statistics.median(peak) if peak else None, "bytes": size}


def members(agent, count, calls=100):
    """Measures `serf members` as a process, and its RPC alone."""
    words = [agent.program, "members", agent.rpc_option()]
    found = {"text": command(words, count), "json": command(words + ["-format=json"], count)}
    rpc, seconds, cpu = Rpc(agent.rpc_address), [], proc.cpu(agent.process.pid)
    for _ in range(calls):
        begin = now()
        rpc.call("members")
        seconds.append(now() - begin)
    found["rpc"] = {"members_ms": 1000 * statistics.median(seconds), "members_reply_bytes": rpc.response_bytes,
                    "agent_cpu_us_per_call": (proc.cpu(agent.process.pid) - cpu) * 1e6 / calls}
    rpc.close()
    return found


def startup(binary, args, folder):
    """Measures a single agent from its start to the first RPC handshake, and `serf version`."""
    wall, cpu, memory = [], [], []
    for number in range(args.startup_reps):
        cluster = Cluster(1, [binary], args, folder, prefix=f"s{number}-")
        try:
            wall.append(cluster.boot())
            cpu.append(cluster.cpu())
            time.sleep(0.2)
            memory.append(proc.memory(cluster.agents[0].process.pid))
        finally:
            cluster.kill()
    return {"rpc_ready_ms": 1000 * statistics.median(wall), "rpc_ready_min_ms": 1000 * min(wall), "cpu_ms": 1000 * statistics.median(cpu),
            "version_cmd_ms": command([binary[1], "version"], args.startup_reps)["wall_ms"], "binary_bytes": os.path.getsize(binary[1]),
            **{"single_" + key: value for key, value in medians(memory).items()}}

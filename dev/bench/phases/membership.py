"""Measures how fast agents detect that members joined, left or failed."""
import concurrent.futures
import statistics
import subprocess

from phases.cluster import last, middle, now, until_all
from villein import proc
from villein.rpc import RpcError

ATTEMPTS = 6


def join(cluster, limit=180.0):
    """Joins all agents to the first one through RPC. Waits until each of them lists all members."""
    seed, *others = cluster.agents
    size, errors, seconds = len(cluster.agents), 0, []

    def join_one(agent):
        nonlocal errors
        for attempt in range(ATTEMPTS):
            start = now()
            try:
                agent.rpc.call("join", Existing=[seed.address], Replay=False)
                break
            except RpcError as error:
                errors += 1
                if attempt + 1 == ATTEMPTS:
                    raise SystemExit(f"{agent.name} cannot join: {error}")
            finally:
                seconds.append(now() - start)

    cpu, network, begin = cluster.cpu(), proc.network(), now()
    with concurrent.futures.ThreadPoolExecutor(cluster.args.join_window) as pool:
        list(pool.map(join_one, others))
    joined = now() - begin
    complete = lambda body: int(body["serf"]["members"]) >= size and int(body["serf"].get("failed", 0)) == 0
    full = until_all(cluster.agents, complete, begin, limit, cluster.args.poll, "stats")
    used, after = cluster.cpu() - cpu, proc.network()
    return {"joins_done_s": joined, "join_rpc_median_s": statistics.median(seconds), "join_errors": errors,
            "converged": len(full), "converge_all_s": last(full, size), "converge_median_node_s": middle(full),
            "converge_cpu_s": used, "converge_cpu_ms_per_agent": 1000 * used / size,
            "converge_udp_drops": after["udp_drops"] - network["udp_drops"], "converge_bytes": after["lo_bytes"] - network["lo_bytes"]}


def cold(cluster, limit=180.0):
    """Starts all agents at once with `-join`. Waits until each of them lists all members."""
    seed, *others = cluster.agents
    size, begin = len(cluster.agents), now()
    seed.start().connect()
    for agent in others:
        agent.start(f"-join={seed.address}")
    for agent in others:
        agent.connect(limit)
    up = now() - begin
    full = until_all(cluster.agents, lambda body: int(body["serf"]["members"]) >= size, begin, limit, cluster.args.poll, "stats")
    return {"cold_all_up_s": up, "cold_converge_s": last(full, size), "cold_cpu_ms_per_agent": 1000 * cluster.cpu() / size}


def seen_as(status, victim, agents, begin, limit, poll):
    """Returns the seconds until each agent lists the victim with this status."""
    return until_all(agents, lambda body: bool(body["Members"]), begin, limit, poll, "members-filtered", Tags={}, Status=status, Name=victim.name)


def fail(cluster, victim, limit=120.0):
    """Kills one agent. Waits until all others list it as failed."""
    cluster.connect()
    cpu = cluster.cpu() - proc.cpu(victim.process.pid)
    victim.kill()
    begin, others = now(), cluster.live()
    seconds = seen_as("failed", victim, others, begin, limit, cluster.args.fail_poll)
    return {"first_s": seconds[0] if seconds else None, "median_s": middle(seconds), "all_s": last(seconds, len(others)),
            "saw": len(seconds), "of": len(others), "cpu_s": cluster.cpu() - cpu}


def leave(cluster, victim, limit=60.0):
    """Makes one agent leave through RPC. Waits until all others list it as left."""
    cluster.connect()
    others, begin = [agent for agent in cluster.live() if agent is not victim], now()

    def request():
        reply = gone = None
        try:
            victim.rpc.call("leave")
            reply = now() - begin
        except OSError:  # The agent may end before it answers.
            pass
        try:
            victim.process.wait(30)
            gone = now() - begin
        except subprocess.TimeoutExpired:
            pass
        return {"rpc_reply_s": reply, "process_gone_s": gone}

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        requested = pool.submit(request)
        seconds = seen_as("left", victim, others, begin, limit, 0.02)
    victim.kill()
    return {"median_s": middle(seconds), "all_s": last(seconds, len(others)), **requested.result()}

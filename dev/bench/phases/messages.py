"""Measures how fast user events and queries reach all agents, and their cost."""
import os
import time

from phases.cluster import Streams, last, middle, now
from phases.table import median
from villein import proc

PAYLOAD = b"x" * 64


def events(cluster, count, limit=30.0):
    """Sends one user event at a time. Waits until the streams of all agents have received it."""
    complete, medians = [], []
    with Streams(cluster, "user") as streams:
        agents = streams.agents
        for number in range(count):
            name, seconds, begin = b"bench-%d-%d." % (os.getpid(), number), {}, now()
            agents[number * 7 % len(agents)].rpc.send("event", Name=name, Payload=PAYLOAD, Coalesce=False)
            while len(seconds) < len(agents) and now() - begin < limit:
                for agent, _ in streams.events(name):
                    seconds.setdefault(agent, now() - begin)
            if len(seconds) == len(agents):
                complete.append(last(list(seconds.values()), len(agents)))
                medians.append(middle(list(seconds.values())))
            time.sleep(cluster.args.event_gap)
    return {"reps": count, "lost_reps": count - len(complete), "all_s": median(complete), "all_max_s": max(complete, default=None),
            "node_median_s": median(medians), "raw_all_s": complete}


def burst(cluster, count, limit=120.0):
    """Sends many user events through one agent at once. Waits until all agents have received all of them."""
    with Streams(cluster, "user") as streams:
        seen, prefix = set(), b"burst-%d-" % os.getpid()
        total = len(streams.agents) * count
        cpu, network, begin = cluster.cpu(), proc.network(), now()
        latest = begin
        for number in range(count):
            streams.agents[0].rpc.send("event", Name=prefix + b"%d" % number, Payload=PAYLOAD, Coalesce=False)
        while len(seen) < total and now() - begin < limit and now() - latest < 15:
            for agent, event in streams.events(prefix):
                if (agent, event["Name"]) not in seen:
                    seen.add((agent, event["Name"]))
                    latest = now()
        # Retransmissions are still queued.
        time.sleep(max(0.0, 8.0 - (now() - latest)))
        cpu, sent = cluster.cpu() - cpu, proc.network()["lo_bytes"] - network["lo_bytes"]
    return {"events": count, "delivered": len(seen), "of": total, "share": len(seen) / total, "drain_s": latest - begin,
            "cpu_us_per_delivery": cpu * 1e6 / max(1, len(seen)), "bytes_per_delivery": sent / max(1, len(seen))}


def query(streams, source, name, timeout, limit):
    """Sends one query, which all agents answer. Returns the seconds of each ack and of each response, by member."""
    begin, seconds = now(), {b"ack": {}, b"response": {}}
    seq = source.rpc.send("query", FilterNodes=[], FilterTags={}, RequestAck=True, RelayFactor=0, Timeout=int(timeout * 1e9), Name=name,
                          Payload=b"ping")
    while now() - begin < limit and any(len(part) < len(streams.agents) for part in seconds.values()):
        for agent, (number, command, _, body) in streams.receive():
            if command == "stream" and body and body["Name"] == name:
                agent.rpc.send("respond", ID=body["ID"], Payload=b"pong")
            elif command == "query" and agent is source and number == seq and body:
                if body["Type"] == b"done":
                    return seconds.values()
                seconds[body["Type"]].setdefault(body["From"], now() - begin)
    return seconds.values()


def queries(cluster, count, limit=30.0):
    """Sends one query at a time. Waits until all acks and responses have arrived."""
    acks, responses, timeout = [], [], cluster.args.query_timeout
    with Streams(cluster, "query") as streams:
        size = len(streams.agents)
        for number in range(count):
            end = now() + timeout + 0.5
            source = streams.agents[(number * 11 + 3) % size]
            for part, seconds in zip((acks, responses), query(streams, source, b"q-%d-%d" % (os.getpid(), number), timeout, limit)):
                part.append(list(seconds.values()))
            # The next query starts after the end of this one.
            streams.skip(end - now())
    all_acks, all_responses = ([part[-1] for part in parts if len(part) == size] for parts in (acks, responses))
    return {"reps": count, "complete_acks": len(all_acks), "complete_responses": len(all_responses), "acks_all_s": median(all_acks),
            "responses_all_s": median(all_responses), "min_acks": min(map(len, acks)), "min_responses": min(map(len, responses)),
            "raw_acks_s": all_acks, "raw_responses_s": all_responses}

"""The table of all measurements, as Markdown."""
import statistics

from villein.script import print_table

# Path of each row's value in the result of a run. `*` is replaced by the label of the program.
ROWS = {
    "time to full membership, all (s)": "join.converge_all_s",
    "time to full membership, median node (s)": "join.converge_median_node_s",
    "CPU to converge (ms/agent)": "join.converge_cpu_ms_per_agent",
    "one join RPC, median (s)": "join.join_rpc_median_s",
    "UDP datagrams dropped while converging": "join.converge_udp_drops",
    "machine share kept busy after converging": "busy_share",
    "cold start with -join, all see all (s)": "cold.cold_converge_s",
    "cold start CPU (ms/agent)": "cold.cold_cpu_ms_per_agent",
    "idle CPU (ms/agent-minute)": "idle.by_label.*.cpu_ms_per_agent_min",
    "idle wakeups (/agent-s)": "idle.by_label.*.wakeups_per_agent_s",
    "PSS per agent (kB)": "idle.by_label.*.pss_kb",
    "USS per agent (kB)": "idle.by_label.*.uss_kb",
    "RSS per agent (kB)": "idle.by_label.*.rss_kb",
    "peak RSS per agent (kB)": "idle.by_label.*.hwm_kb",
    "threads per agent": "idle.by_label.*.threads",
    "idle wire: lo bytes (/agent-s)": "idle.lo_bytes_per_agent_s",
    "idle wire: UDP datagrams (/agent-s)": "idle.udp_out_per_agent_s",
    "idle wire: TCP segments (/agent-s)": "idle.tcp_segs_per_agent_s",
    "others' share of the machine while idle": "idle.foreign_cpu",
    "user event to all (s)": "event.all_s",
    "user event to the median node (s)": "event.node_median_s",
    "query, all acks (s)": "query.acks_all_s",
    "query, all responses (s)": "query.responses_all_s",
    "event burst, drain (s)": "burst.drain_s",
    "event burst, share delivered": "burst.share",
    "event burst, CPU (us/delivery)": "burst.cpu_us_per_delivery",
    "leave seen by all (s)": "leave.all_s",
    "SIGKILL seen by the first (s)": "fail.first_s",
    "SIGKILL seen by the median node (s)": "fail.median_s",
    "SIGKILL seen by all (s)": "fail.all_s",
    "`serf members` wall (ms)": "cli.*.text.wall_ms",
    "`serf members` CPU (ms)": "cli.*.text.cpu_ms",
    "`serf members` peak RSS (kB)": "cli.*.text.max_rss_kb",
    "RPC members, agent CPU (us/call)": "cli.*.rpc.agent_cpu_us_per_call",
}
STARTUP = ("rpc_ready_ms", "cpu_ms", "version_cmd_ms", "single_pss_kb", "single_rss_kb", "single_uss_kb", "binary_bytes")


def median(values):
    values = [value for value in values if value is not None]
    return statistics.median(values) if values else None


def look_up(found, path, label):
    """Returns the value at a path, or `None`. In a list it is the median."""
    for part in path.split("."):
        if isinstance(found, list):
            found = median([row[part] for row in found])
        else:
            found = found.get(label if part == "*" else part) if found else None
    return found


def summarize(doc):
    """Returns the medians over all rounds: row, size of the cluster, label."""
    table = {}

    def add(row, size, label, values):
        value = median(values)
        if value is not None:
            table.setdefault(row, {}).setdefault(str(size), {})[label] = value

    for label in doc["labels"]:
        for size in doc["sizes"]:
            runs = [run for run in doc["runs"] if run["n"] == size and label in run["labels"] and not run.get("mixed")]
            for row, path in ROWS.items():
                add(row, size, label, [look_up(run, path, label) for run in runs])
        for key in STARTUP:
            add("start-up: " + key, 1, label, [run[key] for run in doc["startup"].get(label, [])])
    return table


def text(value):
    if value is None:
        return "-"
    return f"{value:.3g}" if isinstance(value, float) and abs(value) < 100 else f"{value:.0f}"


def write(doc, file):
    """Writes the table, with the ratio of the second program to the first."""
    labels, sizes = doc["labels"], ["1"] + [str(size) for size in doc["sizes"]]
    ratio = ["/".join(reversed(labels))] if len(labels) == 2 else []
    heads = [head for size in sizes for head in [f"{label} N={size}" for label in labels] + ratio]
    rows = []
    for row, by_size in doc["table"].items():
        cells = []
        for size in sizes:
            values = [by_size.get(size, {}).get(label) for label in labels]
            cells += map(text, values)
            if ratio:
                cells.append(f"{values[1] / values[0]:.2f}x" if values[0] and values[1] is not None else "-")
        rows.append([row, *cells])
    print_table(["measure", *heads], rows, file)

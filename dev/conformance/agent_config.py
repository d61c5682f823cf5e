"""Translates the settings of a node into the configuration file of an agent.

What the scenario does not set is left out, so that the defaults of both sides are compared too.
"""

import base64
import hashlib
import json
import re
import shlex
from pathlib import Path

from scenario import AGENT_SETTINGS, GOSSIP_SETTINGS, Scenario, Table, payload, seconds

# The keys of a node that the agent has too, with their names there.
COMMON_KEYS = {"profile": "profile", "replay": "replay_on_join", "compress": "enable_compression"}


def key(name: str) -> str:
    """Returns the gossip key that a scenario calls `name`."""
    return base64.b64encode(hashlib.sha256(name.encode()).digest()).decode()


def is_hashicorp(node: Table) -> bool:
    return node.get("like") == "serf-0.9"


def settings(scenario: Scenario, node: Table) -> Table:
    tuned = node.get("config", {})
    config = {it: tuned[it] for it in AGENT_SETTINGS & tuned.keys()}
    config |= {name: node[it] for it, name in COMMON_KEYS.items() if it in node}
    if not is_hashicorp(node):
        config |= {it: node[it] for it in ("wire", "label") if it in node}
        config["gossip"] = {it: tuned[it] for it in GOSSIP_SETTINGS & tuned.keys()}
        if "direct_send" in node:
            config["disable_direct_send"] = not node["direct_send"]
    if retry := node.get("retry_join"):
        config["retry_join"] = scenario.targets(retry["targets"])
        names = {"interval": "retry_interval", "max": "retry_max_attempts"}
        config |= {name: retry[it] for it, name in names.items() if it in retry}
        if retry.get("replay"):
            config["replay_on_join"] = True
    return config


def handlers(node: Table) -> list[str]:
    scripts = []
    for name, answer in node.get("answers", {}).items():
        answer = answer if isinstance(answer, dict) else {"payload": answer}
        # The middle of a range, or else the first time of a distribution.
        ends = re.split("[~+]", answer.get("after", "0s"))[0].split("..")
        delay = sum(map(seconds, ends)) / len(ends)
        script = f"sleep {delay}; printf %s {shlex.quote(payload(answer['payload']))}"
        scripts.append(f"query:{name}={script}; exit {answer.get('exit', 0)}")
    return scripts


def files(node: Table, disk: Path) -> Table:
    """Returns the settings for the snapshot, the tags and the keys, and creates missing files."""

    def provide(name: str, content: object) -> Table:
        if not (disk / name).exists():
            (disk / name).write_text(json.dumps(content))
        return {name: str(disk / name)}

    tags = node.get("tags", {})
    config = provide("tags_file", tags) if node.get("tags_file") else {"tags": tags}
    if name := node.get("key", node.get("encrypt") and "first"):
        if node.get("keyring_file"):
            config |= provide("keyring_file", [key(name)])
        else:
            config["encrypt_key"] = key(name)
    if snapshot := node.get("snapshot"):
        config["snapshot_path"] = str(disk / "snapshot")
        config |= snapshot if isinstance(snapshot, dict) else {}
    return config

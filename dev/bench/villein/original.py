"""Finds HashiCorp's Serf. An installed Villein has the same name, and often comes first."""

import os
import shutil
import subprocess
import sys


def is_villein(program: str) -> bool:
    return b"villein" in subprocess.check_output([program, "version"])


def hashicorp_serf() -> str:
    """Returns the first `serf` in the PATH that is not Villein, or exits if there is none."""
    for folder in os.get_exec_path():
        if program := shutil.which("serf", path=folder):
            version = subprocess.run([program, "version"], capture_output=True).stdout
            if b"Agent Protocol:" in version and b"villein" not in version:
                return program
    sys.exit("HashiCorp's serf is not in the PATH")

"""Shared code of the scripts in dev/bench/ and dev/stress/: agents as processes, the RPC protocol and /proc. Python 3.8 or later, Linux."""

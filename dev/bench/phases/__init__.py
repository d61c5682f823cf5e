"""The measurements of dev/bench/agent_bench.py, one function per phase."""

"""The parts of dev/stress/flood.py."""

"""The parts of `large_run.py`."""

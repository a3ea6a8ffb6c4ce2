"""The benchmarks, on the harness of the tests. Run one as `bench/NAME.py`, or as `python -m bench.NAME` with the Python of target/test-venv."""

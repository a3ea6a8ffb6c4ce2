"""Where things are."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Holds what the tests install and leave behind.
TARGET = ROOT / "target"
# Receives the logs of failed tests.
LOGS = Path(os.environ.get("QUORATE_TEST_LOGS", TARGET / "test-logs"))
# The binary under test.
QUORATE = Path(os.environ.get("QUORATE_BINARY") or Path(os.environ.get("CARGO_TARGET_DIR", TARGET), "debug/quorate")).absolute()
# A CA, and its certificates for a server at 127.0.0.1 and for a client.
TLS = Path(__file__).with_name("tls")
# Other people's files, which a checkout may have beside it.
OUTSIDE = ROOT.parent / "shared"

MIB = 1 << 20

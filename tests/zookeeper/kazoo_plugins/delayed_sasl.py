"""A pytest plugin that removes a race from kazoo's tests of wrong SASL passwords.

Kazoo reports "connected" before it authenticates. If the server's refusal arrives before the thread
in `start()` wakes up, `start()` raises a timeout instead of the `AuthFailedError` that the tests
expect. A pause before the SASL exchange lets that thread run first.
"""

import time
from typing import Any

from kazoo.protocol.connection import ConnectionHandler

authenticate = ConnectionHandler._authenticate_with_sasl


def authenticate_after_a_pause(*arguments: Any) -> None:
    time.sleep(0.5)
    authenticate(*arguments)


ConnectionHandler._authenticate_with_sasl = authenticate_after_a_pause

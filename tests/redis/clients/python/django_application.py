"""Django's cache as an application of ../../test_applications.py."""

import os

from application import BACKLOG, rounds
from django.core.cache.backends.redis import RedisCache

cache = RedisCache(os.environ["REDIS_URL"], {"TIMEOUT": None})
sessions = {f"session-{number}": {"user": number} for number in BACKLOG}
cache.set_many(sessions)
cache.set("visits", 0)
for number in rounds():
    assert cache.incr("visits") == number
assert cache.get_many(list(sessions)) == sessions
cache.clear()
assert not cache.has_key("visits")

"""Django's Redis cache backend stores, counts, expires and deletes values."""

import sys
import time
import uuid

from django.core.cache.backends.redis import RedisCache


def main(host: str, port: str) -> None:
    cache = RedisCache(f"redis://{host}:{port}/2", {"KEY_PREFIX": f"django-{uuid.uuid4()}"})
    page = {"title": "Grüße", "body": bytes(range(256)) * 400}
    assert cache.add("page", page)
    assert not cache.add("page", "other")
    assert cache.get("page") == page

    cache.set_many({"a": 1, "b": [2]})
    assert cache.incr("a", 10) == 11
    assert cache.get_many(["a", "b", "missing"]) == {"a": 11, "b": [2]}
    cache.delete_many(["a", "b"])
    assert cache.get_or_set("a", "new") == "new"

    assert cache.touch("a", None)
    assert cache.touch("page", 1)
    while cache.has_key("page"):
        time.sleep(0.1)
    assert cache.delete("a")


if __name__ == "__main__":
    main(*sys.argv[1:])

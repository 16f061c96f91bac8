"""Python's caches and locks, with the settings of their READMEs.

Usage: caches.py Libraries|Hiding PORT PORT PORT
The ports are the Redis ports of three nodes.
"""

import asyncio
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

import cashews
import flask
import flask_caching
import limits
import redis
from django.conf import settings
from django.core.cache import caches

URLS = [f"redis://127.0.0.1:{port}" for port in sys.argv[2:]]
# Enough keys that every node owns some.
MANY = {f"item_{number}": number for number in range(100)}

settings.configure(CACHES={
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": f"{URLS[0]}/16",
    },
    "django-redis": {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": f"{URLS[1]}/17",
        "OPTIONS": {"CLIENT_CLASS": "django_redis.client.DefaultClient"},
    },
    "hiding": {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": URLS[1],
        "OPTIONS": {"IGNORE_EXCEPTIONS": True},
    },
})


class Libraries(unittest.TestCase):
    def setUp(self):
        # These look through a node that no cache is connected to.
        self.db0 = redis.from_url(URLS[2])
        self.db16 = redis.from_url(f"{URLS[2]}/16")
        self.db17 = redis.from_url(f"{URLS[2]}/17")
        self.db0.flushall()

    def test_django_sets_many_and_clears_only_its_database(self):
        cache = caches["default"]
        self.db17.set("other", "stays")
        cache.set_many(MANY, timeout=600)
        self.assertEqual(cache.get_many(MANY), MANY)
        for key in MANY:
            self.assertIn(self.db16.ttl(cache.make_key(key)), range(1, 601))
        cache.clear()
        self.assertEqual(cache.get_many(MANY), {})
        self.assertEqual(self.db17.get("other"), b"stays")

    def test_django_redis_writes_into_its_database(self):
        caches["django-redis"].set("answer", 42)
        self.assertEqual(self.db17.get(":1:answer"), b"42")
        self.assertEqual(self.db0.keys(), [])

    def test_django_redis_counts_from_four_threads(self):
        # If its script fails, the library silently uses GET and SET.
        cache = caches["django-redis"]
        cache.set("count", 0)
        with ThreadPoolExecutor(4) as threads:
            counts = sorted(threads.map(cache.incr, ["count"] * 200))
        self.assertEqual(counts, list(range(1, 201)))
        self.assertRaises(ValueError, cache.incr, "absent")

    def test_django_redis_deletes_by_pattern(self):
        cache = caches["django-redis"]
        cache.set_many({**MANY, "other": 1})
        self.assertEqual(cache.delete_pattern("item_*"), len(MANY))
        self.assertEqual(cache.keys("*"), ["other"])

    def test_django_redis_locks(self):
        cache = caches["django-redis"]
        with cache.lock("job"):
            self.assertFalse(cache.lock("job").acquire(blocking=False))
        self.assertTrue(cache.lock("job").acquire(blocking=False))

    def test_redis_py_runs_its_default_pipeline(self):
        pipeline = redis.from_url(f"{URLS[0]}/16").pipeline()
        self.check_pipeline(pipeline, self.db16)

    def test_redis_py_runs_a_plain_pipeline_over_many_slots(self):
        pipeline = redis.from_url(URLS[0]).pipeline(transaction=False)
        self.check_pipeline(pipeline, self.db0)

    def check_pipeline(self, pipeline, reader):
        for key, number in MANY.items():
            pipeline.set(key, number)
        for key in MANY:
            pipeline.incr(key)
        counts = [number + 1 for number in MANY.values()]
        self.assertEqual(pipeline.execute(), [True] * len(MANY) + counts)
        self.assertEqual(list(map(int, reader.mget(MANY))), counts)

    def test_redis_py_lets_only_the_holder_release_a_lock(self):
        first, second, third = (
            redis.from_url(url).lock("job", timeout=600, blocking=False)
            for url in URLS
        )
        with first:
            self.assertFalse(second.acquire())
            first.extend(600)
            self.assertGreater(self.db0.ttl("job"), 600)
        self.assertTrue(second.acquire())
        self.db0.expire("job", 0)
        self.assertTrue(third.acquire())
        self.assertRaises(redis.exceptions.LockNotOwnedError, second.release)
        self.assertTrue(third.owned())

    def test_flask_caching_keeps_a_view_until_it_is_cleared(self):
        app = flask.Flask(__name__)
        config = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URLS[0]}
        cache = flask_caching.Cache(app, config=config)
        pages = iter(["first", "second"])

        @app.route("/")
        @cache.cached(timeout=600)
        def index():
            return next(pages)

        browser = app.test_client()
        self.assertEqual(browser.get("/").text, "first")
        self.assertEqual(browser.get("/").text, "first")
        cache.set_many(MANY)
        self.assertEqual(cache.get_dict(*MANY), MANY)
        cache.clear()
        self.assertEqual(self.db0.keys(), [])
        self.assertEqual(browser.get("/").text, "second")

    def test_moving_windows_of_limits_share_one_limit(self):
        stores = [limits.storage.storage_from_string(it) for it in URLS]
        windows = list(map(limits.strategies.MovingWindowRateLimiter, stores))
        limit = limits.parse("200/minute")
        hits = [windows[it % 3].hit(limit, "user") for it in range(250)]
        self.assertEqual(hits, [True] * 200 + [False] * 50)
        self.assertEqual(windows[0].get_window_stats(limit, "user")[1], 0)
        windows[1].clear(limit, "user")
        self.assertTrue(windows[2].hit(limit, "user", cost=200))

    def test_limits_resets_with_keys_in_a_script(self):
        store = limits.storage.storage_from_string(f"{URLS[0]}/16")
        window = limits.strategies.MovingWindowRateLimiter(store)
        for user in MANY:
            window.hit(limits.parse("1/minute"), user)
        self.assertEqual(store.reset(), len(MANY))

    def test_cashews_deletes_by_tags(self):
        async def check(url):
            cache = cashews.Cache()
            cache.setup(url, suppress=False)
            for key, number in MANY.items():
                await cache.set(key, number, "1m", tags=[f"t{number % 2}"])
            await cache.delete_tags("t1")
            self.assertEqual(
                await cache.get_many(*MANY),
                tuple(None if it % 2 else it for it in MANY.values()))
            await cache.close()

        for url in (URLS[0], f"{URLS[1]}/16"):
            asyncio.run(check(url))

    def test_cashews_sets_many(self):
        found = asyncio.run(set_many_with_cashews(f"{URLS[0]}/16"))
        self.assertEqual(found, tuple(MANY.values()))


class Hiding(unittest.TestCase):
    """Only the log of the node tells that these writes were refused."""

    def setUp(self):
        redis.from_url(URLS[2]).flushall()

    def test_cashews(self):
        found = asyncio.run(set_many_with_cashews(URLS[0]))
        self.assertEqual(found, (None,) * len(MANY))

    def test_django_redis(self):
        caches["hiding"].set_many(MANY)
        self.assertEqual(caches["hiding"].get_many(MANY), {})


async def set_many_with_cashews(url):
    cache = cashews.Cache()
    cache.setup(url)
    await cache.set_many(MANY, "1m")
    found = await cache.get_many(*MANY)
    await cache.close()
    return found


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:2], verbosity=2)

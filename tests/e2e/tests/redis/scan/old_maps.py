"""Cluster clients of redis-py work while the hosts change.

Usage: old_maps.py PORT. Each round of work prints "round", and each error or
wrong result another line. SIGUSR1 ends the work. Each client then lists or
flushes all keys.
"""

import signal
import sys
import time

from redis import RedisCluster

KEYS = [f"key{number}" for number in range(3000)]


def connect():
    return RedisCluster("127.0.0.1", int(sys.argv[1]), decode_responses=True)


def store(client, keys):
    pipeline = client.pipeline()
    for key in keys:
        pipeline.set(key, 1)
    pipeline.execute()


def transact(client, keys):
    for key in keys:
        client.pipeline(transaction=True).set(key, 1).persist(key).execute()


def evaluate(client, keys):
    for key in keys:
        client.eval("redis.call('set', KEYS[1], 1)", 1, key)


def publish(client, channels):
    for channel in channels:
        client.spublish(channel, 1)


def list_keys(client):
    count = len(list(client.scan_iter(count=500)))
    assert len(client.keys(target_nodes=client.PRIMARIES)) == count
    assert client.dbsize(target_nodes=client.PRIMARIES) == count
    return count


def flush(client):
    client.flushdb()
    other = connect()
    left = len(list(other.scan_iter(count=1000)))
    store(other, KEYS)
    return len(KEYS) - left


WORK = {
    "reads": lambda client, keys: [client.get(key) for key in keys],
    "writes": lambda client, keys: [client.set(key, 1) for key in keys],
    "writes one key": lambda client, keys: client.set(KEYS[0], 1),
    "pipelines": store,
    "runs transactions": transact,
    "runs scripts": evaluate,
    "publishes": publish,
    "is idle": lambda client, keys: None,
}
QUESTIONS = {"SCAN": list_keys, "FLUSHDB": flush}


def attempt(what, call, *arguments):
    try:
        return call(*arguments)
    except Exception as error:
        print(f"{what}: {error!r}", flush=True)


def check_messages(subscriber, publisher, channels):
    """If its host has stopped, a subscriber subscribes again as it reads."""
    missing, until = set(channels), time.monotonic() + 20
    while missing and time.monotonic() < until:
        publish(publisher, missing)
        for _ in range(4 * len(channels)):
            message = subscriber.get_sharded_message(timeout=0.01)
            if message and message["type"] == "smessage":
                missing.discard(message["channel"])
    assert not missing, missing
    nodes = publisher.PRIMARIES
    counts = dict(publisher.pubsub_shardnumsub(*channels, target_nodes=nodes))
    assert counts == dict.fromkeys(channels, 1), counts


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
store(connect(), KEYS)
clients = {(kind, it): connect() for it in QUESTIONS for kind in WORK}
for client in clients.values():
    # No node can tell the age of a map until the client has a connection.
    store(client, KEYS[:50])
CHANNELS = [f"channel{number}" for number in range(12)]
subscriber, publisher = connect().pubsub(), connect()
for channel in CHANNELS:
    subscriber.ssubscribe(channel)
first = 0
while not signal.sigtimedwait([signal.SIGUSR1], 0.05):
    keys = KEYS[first:first + 10]
    for (kind, _), client in clients.items():
        attempt(f"a client that {kind}", WORK[kind], client, keys)
    first = (first + 10) % len(KEYS)
    print("round", flush=True)
for (kind, question), client in clients.items():
    what = f"{question} of a client that {kind}"
    count = attempt(what, QUESTIONS[question], client)
    if count not in (None, len(KEYS)):
        print(f"{what}: {count} keys")
attempt("sharded messages", check_messages, subscriber, publisher, CHANNELS)

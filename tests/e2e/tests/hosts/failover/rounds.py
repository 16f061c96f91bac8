"""Keeps clients of redis-py at work.

Usage: python3 rounds.py NAME...

Each round prints `NAME ok HOST`, or its error. HOST is the node that a client
of Sentinel uses. `manual.py` is the example of docs/CLIENTS.md.
"""

import itertools
import os
import sys
import threading
import time

import manual
from redis import Redis
from redis.cluster import RedisCluster

OPTIONS = {
    "password": os.environ["CHORDITE_PASSWORD"],
    "ssl": True,
    "ssl_ca_certs": "app-ca.pem",
    "socket_timeout": 2,
}


def cluster():
    return RedisCluster("10.77.0.1", 7701, **OPTIONS)


CLIENTS = {
    "py-sentinel": lambda: manual.client,
    "py-cluster": cluster,
    "py-balanced": lambda: Redis("10.77.0.4", 7301, **OPTIONS),
}


def host_of(client):
    is_found = client is manual.client
    return client.connection_pool.master_address[0] if is_found else "-"


def work(name):
    client = CLIENTS[name]()
    for number in itertools.count():
        try:
            for key in range(10):
                client.set(f"{name} {number} {key}", number)
                assert client.get(f"{name} {number} {key}") == b"%d" % number
            said = f"ok {host_of(client)}"
        except Exception as error:
            said = repr(error)
        os.write(1, f"{name} {said}\n".encode())
        time.sleep(0.3)


for name in sys.argv[1:]:
    threading.Thread(target=work, args=[name]).start()

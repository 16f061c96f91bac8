"""Prints what redis-py lists through a port, in hexadecimal digits."""

import sys

import redis

kind, port = sys.argv[1:]
connect = redis.RedisCluster if kind == "cluster" else redis.Redis
for name in connect(host="127.0.0.1", port=int(port)).scan_iter():
    print(name.hex())

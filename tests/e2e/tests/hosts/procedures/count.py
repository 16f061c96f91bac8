"""Raises and reads 100 counters through all hosts, and exits at the first
wrong answer.

Usage: python3 count.py SECONDS_BETWEEN_PASSES

The file `order` has a number, the URL and the hosts. After a pass without
any error, this program prints "served NUMBER". Without hosts it sends
nothing.

The file `progress` has the output of `chordite deploy`. An error is printed
as that of a "bystander" unless a step has named its host since the
connection was made.
"""

import random
import socket
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

values = [0] * 100
# The increments without an answer. Each may still be applied, once.
unknown = [0] * 100
own = threading.local()


@cache
def context(url):
    return ssl.create_default_context(
        cafile=parse_qs(url.query)["ssl_ca_certs"][0]
    )


def ask(stream, command):
    stream.write(command.encode() + b"\r\n")
    stream.flush()
    line = stream.readline()
    if line.startswith(b"$") and line != b"$-1\r\n":
        line = b":" + stream.readline()
    if not line.endswith(b"\r\n"):
        raise ConnectionError("closed")
    assert not line.startswith((b"-NOAUTH", b"-WRONGPASS")), line
    return line.decode().strip()


def connect(url, host):
    plain = socket.create_connection((host, url.port), timeout=30)
    stream = (
        context(url).wrap_socket(plain, server_hostname=host).makefile("rwb")
    )
    if ask(stream, f"AUTH {url.password}") != "+OK":
        raise ConnectionError("not admitted")
    return stream


def steps():
    # The answer to a question is not echoed, and neither is its line end.
    lines = Path("progress").read_text().replace("[y/N] ", "\n").splitlines()
    return [line for line in lines if line.startswith("[")]


def report(host, born, error):
    if not any(f"] {host}: " in step for step in steps()[max(born - 1, 0):]):
        line = f"bystander {host} at {time.strftime('%T')}: {error}\n"
        print(line, end="", flush=True)
    return f"{host}: {error}"


def count(url, host, key):
    """Returns the error, if there is one."""
    step = random.randrange(2) if values[key] else 1
    command = f"{'INCR' if step else 'GET'} counter{key}"
    asked = len(steps())
    stream, born = vars(own).pop(host + url.password, (None, asked))
    try:
        stream = stream or connect(url, host)
        unknown[key] += step
        answer = ask(stream, command)
    except OSError as error:
        return report(host, born, error)
    if random.randrange(50):
        # An answer proves that the connection has outlived the earlier steps.
        since = born if answer.startswith("-") else asked
        vars(own)[host + url.password] = stream, since
    if answer.startswith(("-CLUSTERDOWN", "-TRYAGAIN", "-NOREPLICAS")):
        unknown[key] -= step
    if answer.startswith("-"):
        return report(host, born, answer)
    value = 0 if answer == "$-1" else int(answer[1:])
    least, most = values[key] + step, values[key] + unknown[key]
    assert (
        least <= value <= most
    ), f"{time.ctime()}: {command} at {host} is {answer}, not {least} to {most}"
    values[key], unknown[key] = value, most - value
    return None


def pause(order):
    """Ends early at a new order, because the test waits for its pass."""
    end = time.monotonic() + float(sys.argv[1])
    while time.monotonic() < end and Path("order").read_text() == order:
        time.sleep(0.05)


with ThreadPoolExecutor(8) as pool:
    last = None
    while True:
        order = Path("order").read_text()
        number, address, *hosts = order.split()
        keys = range(len(values)) if hosts else []
        errors = set(
            pool.map(
                lambda key: count(
                    urlsplit(address), random.choice(hosts), key
                ),
                keys,
            )
        ) - {None}
        state = (
            f"failed {number}: {min(errors)}" if errors else f"served {number}"
        )
        if state != last:
            print(
                time.strftime("%T"),
                f"total {sum(values)}, unknown {sum(unknown)},",
                state,
                flush=True,
            )
        last = state
        pause(order)

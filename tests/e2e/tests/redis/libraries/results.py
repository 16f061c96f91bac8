"""Celery with a node as its store of results.

Usage: python3 results.py store|wait PORT RUN

One process stores 60 results as a worker does, ten a second. Another one has
subscribed to all of them before, and has to get each.
"""

import sys
import time

from celery import Celery
from redis import ResponseError

role, port, run = sys.argv[1:]
app = Celery(broker="memory://", backend=f"redis://127.0.0.1:{port}/0")
names = [f"{run}-{number}" for number in range(60)]

if role == "store":
    for number, name in enumerate(names):
        try:
            app.backend.mark_as_done(name, number)
        except ResponseError as error:
            # The writes that a host has received when it stalls end so.
            assert "TIMEOUT" in str(error), error
            app.backend.mark_as_done(name, number)
            # If the result was stored and only its message lost, that call
            # has done nothing. This one sends both again.
            key = app.backend.get_key_for_task(name)
            app.backend.set(key, app.backend.get(key))
        time.sleep(0.1)
else:
    results = [app.AsyncResult(name) for name in names]
    for result in results:
        app.backend.add_pending_result(result)
    print("subscribed", flush=True)
    for number, result in enumerate(results):
        assert result.get(timeout=30) == number
        print("got", number, flush=True)

"""Holds up a process with ptrace: `stop THREAD` or `kill PROCESS`.

It prints "done", and holds the process for SECONDS, the third argument.
"""

import ctypes
import os
import signal
import sys
import time
from pathlib import Path

CONTINUE, SEIZE, INTERRUPT = 7, 0x4206, 0x4207
TRACE_EXIT = 0x40
ALL_THREADS = 0x40000000


def trace(request: int, target: int, options: int = 0) -> None:
    arguments = map(ctypes.c_long, (request, target, 0, options))
    if ctypes.CDLL(None, use_errno=True).ptrace(*arguments) != 0:
        sys.exit(f"ptrace: {os.strerror(ctypes.get_errno())}")


def stop(thread: int) -> None:
    """Stops a thread in a system call, as a disk would.

    Elsewhere it may hold a lock of another thread, which then stops too.
    """
    trace(SEIZE, thread)
    while True:
        trace(INTERRUPT, thread)
        os.waitpid(thread, ALL_THREADS)
        if Path(f"/proc/{thread}/syscall").read_text()[0].isdigit():
            return
        trace(CONTINUE, thread)
        time.sleep(0.001)


def kill(process: int) -> None:
    """Kills a process, and stops it at its exit, with its files still open."""
    trace(SEIZE, process, TRACE_EXIT)
    os.kill(process, signal.SIGKILL)


{"stop": stop, "kill": kill}[sys.argv[1]](int(sys.argv[2]))
print("done", flush=True)
time.sleep(float(sys.argv[3]))

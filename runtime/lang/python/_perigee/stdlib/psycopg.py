"""Adapts psycopg and its pool to the engine. The package libpq takes the place of its native code."""
import contextlib
import functools
import logging
import math
import sys
import threading
import time
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

from .. import hooks, threads
from . import seeds


@contextlib.contextmanager
def placeholder_ctypes() -> Iterator[None]:
    """psycopg.pq.misc imports ctypes.util, but only uses it to find libpq."""
    sys.modules.update({name: ModuleType(name) for name in ('ctypes', 'ctypes.util')})
    try:
        yield
    finally:
        del sys.modules['ctypes'], sys.modules['ctypes.util']


class Maintenance:
    """Takes the place of a pool's threads, which would have to take turns.

    A connection is opened only while a caller waits for one. A snapshot cannot hold connections, and a request should
    not pay for min_size of them.
    """

    def __init__(self, pool: Any) -> None:
        self.pool = pool
        self.connects: list[tuple[float, Any]] = []  # tasks that add a connection, each with the time from which it may run
        self.timers: list[tuple[float, Any]] = []  # other tasks
        self.queued = False  # whether the scheduler has a job that calls connect

    def add(self, task: Any, delay: float = 0) -> None:
        if type(task).__name__ == 'AddConnection':
            self.connects.append((time.monotonic() + delay, task))
            self.connects.sort(key=lambda entry: entry[0])
            if self.is_awaited():
                self.queue()
        elif delay:
            self.timers.append((time.monotonic() + delay, task))
        else:
            run(task)

    def is_awaited(self) -> bool:
        filled = self.pool._pool_full_event
        return any(not client.error for client in self.pool._waiting) or bool(filled and not filled.is_set())

    def queue(self) -> None:
        if not self.queued:
            self.queued = True
            threads.submit(threading.Thread(name=f'{self.pool.name}-worker', daemon=True), self.connect, self.due)

    def due(self) -> float:
        return self.connects[0][0] if self.connects and self.is_awaited() else math.inf

    def connect(self) -> None:
        self.queued = False
        run(self.connects.pop(0)[1])
        if self.is_awaited():
            self.queue()

    def run_timers(self) -> None:
        timers, self.timers, now = self.timers, [], time.monotonic()
        for due, task in timers:
            self.add(task, max(0, due - now))


def run(task: Any) -> None:
    try:
        task.run()
    except Exception as e:
        logging.getLogger('psycopg.pool').warning('task run %s failed: %s: %s', task, type(e).__name__, e)


def patch_pool(module: Any) -> None:
    cls = module.ConnectionPool

    def maintenance(pool: Any) -> Maintenance:
        found: Maintenance = vars(pool).get('_perigee') or vars(pool).setdefault('_perigee', Maintenance(pool))
        return found

    def wrap(name: str, wrapper: Callable[..., Any]) -> None:
        setattr(cls, name, functools.partialmethod(wrapper, getattr(cls, name)))

    def getconn(pool: Any, original: Callable[..., Any], timeout: float | None = None) -> Any:
        maintenance(pool).run_timers()
        return original(pool, timeout)

    def grow(pool: Any, original: Callable[..., None]) -> None:
        if len(maintenance(pool).connects) < len(pool._waiting):
            original(pool)
        maintenance(pool).queue()

    def wait(pool: Any, original: Callable[..., None], timeout: float = 30.0) -> None:
        if seeds.draws is None:  # During startup there is no network, so the first caller of getconn connects.
            maintenance(pool).queue()
            original(pool, timeout)

    wrap('getconn', getconn)
    wrap('_maybe_grow_pool', grow)
    wrap('wait', wait)
    hooks.replace(cls, _start_workers=lambda pool: None, run_task=lambda pool, task: maintenance(pool).add(task),
                  schedule_task=lambda pool, task, delay: maintenance(pool).add(task, delay))

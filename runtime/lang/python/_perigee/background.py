"""Runs asynchronous handlers, and lets the tasks that they create finish after the response."""
import asyncio
import contextlib
from collections.abc import Coroutine, Iterator
from types import CodeType
from typing import Any

from . import host, scheduler, wasi
from .exchange import Exchange


class Runner:
    """An event loop that is part of the snapshot."""
    resumed = False  # whether it has served a client

    def __init__(self) -> None:
        self.loop: Any = asyncio.new_event_loop()
        asyncio.set_event_loop(self.loop)
        self.paused_at = self.loop.time()

    def run(self, coroutine: Coroutine[Any, Any, object]) -> None:
        # Timers stand still in the snapshot. Otherwise a periodic task would be overdue in every request.
        # Between the requests of a shared instance, time passes.
        pause = 0 if self.resumed else self.loop.time() - self.paused_at
        for timer in self.loop._scheduled:
            timer._when += pause
        try:
            self.loop.run_until_complete(coroutine)
        finally:
            self.paused_at = self.loop.time()

    def serve(self, exchange: Exchange, coroutine: Coroutine[Any, Any, None]) -> None:
        earlier = asyncio.all_tasks(self.loop)
        if self.resumed:
            self.run(catch_up())
        try:
            self.run(coroutine)
        except scheduler.Deadlock:
            if not exchange.status or exchange.finished or not exchange.has_client:
                raise
            wasi.wait([host.subscribe('http.watch')], None)  # An event stream stays open, although its events never come.
            for task in asyncio.all_tasks(self.loop) - earlier:
                task.cancel()
        finally:
            self.resumed = host.shared and exchange.has_client
        with contextlib.suppress(scheduler.Deadlock):  # The remaining tasks are idle workers.
            while (tasks := asyncio.all_tasks(self.loop) - earlier) or self.loop._ready or scheduler.next_job():
                exchange.release_client()
                self.run(asyncio.wait(tasks) if tasks else asyncio.sleep(0))

    def report_timers(self) -> None:
        """Reports the timers of the startup, which stand still in the snapshot."""
        for timer in self.loop._scheduled:
            if not timer.cancelled():
                scheduler.report_timer(self.waiting_code(timer))

    def waiting_code(self, timer: Any) -> Iterator[CodeType | None]:
        """Yields a timer's callback, and the coroutines of the task whose sleep or timeout it ends."""
        yield getattr(timer._callback, '__code__', None)
        timed_out = getattr(getattr(timer._callback, '__self__', None), '_task', None)
        tasks: set[Any] = asyncio.all_tasks(self.loop)
        for task in tasks:
            if task is timed_out or any(argument is task._fut_waiter for argument in timer._args if argument is not None):
                coroutine = task.get_coro()
                while hasattr(coroutine, 'cr_code'):
                    yield coroutine.cr_code
                    coroutine = coroutine.cr_await

    def cancel_tasks(self) -> None:
        if tasks := asyncio.all_tasks(self.loop):
            for task in tasks:
                task.cancel()
            self.run(asyncio.wait(tasks, timeout=1))


async def catch_up() -> None:
    """Runs overdue timers and socket events, so that a pool notices the connections that were closed meanwhile."""
    for _ in range(3):
        await asyncio.sleep(0)

"""Runs asynchronous handlers, and lets the tasks that they create finish after the response."""
import asyncio
import contextlib
from collections.abc import Coroutine
from typing import Any

from . import scheduler
from .exchange import Exchange


class Runner:
    """An event loop that is part of the snapshot."""

    def __init__(self) -> None:
        self.loop: Any = asyncio.new_event_loop()
        asyncio.set_event_loop(self.loop)
        self.paused_at = self.loop.time()

    def run(self, coroutine: Coroutine[Any, Any, object]) -> None:
        # Timers stand still in the snapshot. Otherwise a periodic task would be overdue in every request.
        pause = self.loop.time() - self.paused_at
        for timer in self.loop._scheduled:
            timer._when += pause
        try:
            self.loop.run_until_complete(coroutine)
        finally:
            self.paused_at = self.loop.time()

    def serve(self, exchange: Exchange, coroutine: Coroutine[Any, Any, None]) -> None:
        earlier = asyncio.all_tasks(self.loop)
        self.run(coroutine)
        with contextlib.suppress(scheduler.Deadlock):  # The remaining tasks are idle workers.
            while (tasks := asyncio.all_tasks(self.loop) - earlier) or self.loop._ready or scheduler.next_job():
                exchange.release_client()
                self.run(asyncio.wait(tasks) if tasks else asyncio.sleep(0))

    def cancel_tasks(self) -> None:
        if tasks := asyncio.all_tasks(self.loop):
            for task in tasks:
                task.cancel()
            self.run(asyncio.wait(tasks, timeout=1))

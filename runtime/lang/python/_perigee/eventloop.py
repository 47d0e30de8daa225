"""The asyncio event loop: the standard selector loop, waiting on wasi:io pollables as well as on sockets."""
import asyncio
import math
import selectors
import socket
import threading
import time
from typing import Any, cast

from . import hooks, host, scheduler, wasi


def install(module: Any) -> None:
    module.SelectorEventLoop = module.EventLoop = module.unix_events._UnixDefaultEventLoopPolicy._loop_factory = EventLoop


class Selector(selectors.SelectSelector):
    def __init__(self, loop: 'EventLoop') -> None:
        super().__init__()
        self.loop = loop
        self.waiters: dict[Any, asyncio.Future[bool]] = {}  # by pollable

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        deadline = self.loop.step_deadline
        if deadline is None:
            deadline = scheduler.run_from_loop(self.loop) if scheduler.pending else math.inf
        timeout = max(0, min(math.inf if timeout is None else timeout, deadline - time.monotonic()))
        pollables, sockets = list(self.waiters), bool(self.get_map())
        if timeout == math.inf and not pollables and not sockets:
            scheduler.deadlock()
        if sockets:
            pollables.append(host.subscribe('sockets.changed'))
        events = super().select(0) if sockets else []
        if pollables or timeout:
            for pollable in wasi.wait(pollables, 0 if events else timeout):
                if future := self.waiters.pop(pollable, None):
                    resolve(future, True)
        return events


class EventLoop(asyncio.selector_events.BaseSelectorEventLoop):
    step_deadline: float | None = None
    _ready: Any
    _scheduled: Any
    _stopping: bool
    _run_once: Any

    def __init__(self, selector: object = None) -> None:
        self.selector = Selector(self)
        super().__init__(self.selector)

    def run_forever(self) -> None:
        self.thread = threading.current_thread()
        super().run_forever()

    def has_work(self) -> bool:
        return not self._stopping and bool(self._ready or self._scheduled or self.selector.waiters or self.selector.get_map())

    def step(self, deadline: float) -> None:
        """Runs one iteration on behalf of a blocked thread that this loop has started."""
        self.step_deadline = deadline
        try:
            with scheduler.switch_to(self.thread, self):
                self._run_once()
        finally:
            self.step_deadline = None

    async def getaddrinfo(self, host: Any, port: Any, *, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:
        return socket.getaddrinfo(host, port, family, type, proto, flags)  # The host resolves names when it connects.

    def add_signal_handler(self, sig: int, callback: object, *args: object) -> None:  # type: ignore[override, unused-ignore]
        """Does nothing, because a function never receives a signal."""

    def remove_signal_handler(self, sig: Any) -> bool:
        return False


# No other thread runs while the loop waits, so it needs no socket pair to be woken.
hooks.replace(EventLoop, **dict.fromkeys(['_make_self_pipe', '_close_self_pipe', '_write_to_self'], lambda self: None))


def resolve(future: asyncio.Future[bool], value: bool) -> None:
    if not future.done():
        future.set_result(value)


async def complete(operation: wasi.Operation[wasi.T], timeout: float | None = None) -> wasi.T:
    """The asynchronous form of wasi.block."""
    loop = cast(EventLoop, asyncio.get_running_loop())
    while True:
        try:
            pollable = next(operation)
        except StopIteration as end:
            return cast(wasi.T, end.value)
        future = loop.selector.waiters[pollable] = loop.create_future()
        timer = None if timeout is None else loop.call_later(timeout, resolve, future, False)
        try:
            if not await future:
                operation.close()
                raise TimeoutError('timed out')
        finally:
            loop.selector.waiters.pop(pollable, None)
            if timer:
                timer.cancel()

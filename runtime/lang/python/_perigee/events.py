"""Tells apart the requests and WebSockets of a resident instance. Their tasks and threads inherit the event."""
import contextvars
import sys
import weakref
from typing import Any


class Event:
    def __init__(self) -> None:
        self.connections: weakref.WeakSet[Any] = weakref.WeakSet()  # those to replicated databases that it has used
        self.rolled_back: weakref.WeakSet[Any] = weakref.WeakSet()  # those of them whose transaction it has left open
        self._loop: Any = None  # set once the application has returned
        self._watching = False  # a call of _end_background is pending

    def use(self, connection: Any) -> None:
        self.connections.add(connection)
        if self._loop and not self._watching and not self._loop.is_closed():
            self._watching = True
            self._loop.call_soon_threadsafe(self._end_background)

    def end(self) -> None:
        self._loop = sys.modules['asyncio']._get_running_loop()
        for connection in list(self.connections):
            connection._abandon(self)

    def _end_background(self, _finished: object = None) -> None:
        """Ends the transactions of background work, once the event has no task left that could commit them."""
        if any(connection._is_open_for(self) for connection in self.connections):
            for task in sys.modules['asyncio'].all_tasks(self._loop):
                if task.get_context().get(current) is self:
                    task.add_done_callback(self._end_background)
                    return
            self.end()
        self._watching = False


# The value is None in top-level code, in the tasks that it has started, and in any instance that is not resident.
current: contextvars.ContextVar[Event | None] = contextvars.ContextVar('perigee_event', default=None)


def current_task() -> Any:
    """Returns None in a thread. Only a resident instance may call it, which has imported asyncio."""
    asyncio = sys.modules['asyncio']
    return asyncio._get_running_loop() and asyncio.current_task()


def thread_context() -> contextvars.Context:
    """Returns the context for a new thread, which has nothing but the current event."""
    context = contextvars.Context()
    if event := current.get():
        context.run(current.set, event)
    return context

"""Tells apart the requests and WebSockets of a resident instance. Their tasks and threads inherit the event."""
import contextvars
import sys
import weakref
from typing import Any


class Event:
    def __init__(self) -> None:
        self.connections: weakref.WeakSet[Any] = weakref.WeakSet()  # those to replicated databases that it has used
        self.rolled_back: weakref.WeakSet[Any] = weakref.WeakSet()  # those of them whose transaction it has left open

    def end(self) -> None:
        for connection in list(self.connections):
            connection._abandon(self)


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

"""Makes each instance look like a child of the process that ran the top-level code.

Libraries that keep a seed, a counter or a pool prepare for servers that fork. They either compare os.getpid() with an
earlier result, or register hooks with os.register_at_fork.
"""
import importlib
import os
import sys
import traceback
from collections.abc import Callable

Hook = Callable[[], object]

MAX_PID = 1 << 22  # as on Linux
PARENT_PID = os.getpid()

pid: int | None = PARENT_PID  # A child draws its PID on first use.
before_hooks: list[Hook] = []
child_hooks: list[Hook] = []
aware_modules: set[str] = set()  # the modules whose startup code has prepared for a fork


def note_caller() -> None:
    if pid == PARENT_PID:
        aware_modules.add(sys._getframe(2).f_globals.get('__name__', ''))


def getpid() -> int:
    global pid
    note_caller()
    if pid is None:
        pid = PARENT_PID + 1 + int.from_bytes(os.urandom(4)) % (MAX_PID - PARENT_PID - 1)
    return pid


def register_at_fork(*, before: Hook | None = None, after_in_child: Hook | None = None, after_in_parent: Hook | None = None) -> None:
    """The parent ends with the snapshot, so after_in_parent is never called."""
    hooks = [hook for hook in (before, after_in_child, after_in_parent) if hook is not None]
    if not hooks or not all(map(callable, hooks)):
        raise TypeError('register_at_fork needs at least one hook, and each must be callable')
    note_caller()
    if before is not None:
        before_hooks.append(before)
    if after_in_child is not None:
        child_hooks.append(after_in_child)


def run(hooks: list[Hook]) -> None:
    for hook in hooks:
        try:
            hook()
        except Exception:  # As in CPython, a failed hook does not stop the others.
            traceback.print_exc()


def install() -> None:
    # This module would register a method that locks only have on systems with fork.
    importlib.import_module('concurrent.futures.thread')
    vars(os).update(getpid=getpid, register_at_fork=register_at_fork)


def before_snapshot() -> None:
    global pid
    run(before_hooks[::-1])
    pid = None


def before_request() -> None:
    if child_hooks:
        run(child_hooks.copy())

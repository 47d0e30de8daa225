"""Runs threads on the engine's single stack.

Starting a thread queues a job. The job runs when other code blocks, on top of that code's stack frames, or after the
response. A job that blocks runs further jobs and the event loop that started it. The code below it cannot resume until
it returns, so a job that waits for that code is stopped.
"""
import contextlib
import math
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from types import CodeType
from typing import Any, NoReturn

from . import events, host, stdlib

# How many seconds a sleeping thread may hold up code that is ready to continue. After the response, only daemon
# threads are limited, to GRACE, because many of them loop forever.
GRACE = 10
DAEMON_GRACE = 1

# The timers of these packages run the app's own jobs.
SCHEDULERS = tuple(f'lib/{name}' for name in ('aiocron', 'apscheduler', 'fastapi_util', 'flask_apscheduler', 'rocketry', 'schedule', 'timeloop'))

LIMITATION = 'threads run one at a time in a function and cannot take turns (docs/write/python.md)'
sleep = time.sleep


class Deadlock(RuntimeError):
    """Nothing can end a wait of the main thread."""


class Stopped(BaseException):
    """Unwinds a job. It is idle if it was waiting without a timeout."""

    def __init__(self, idle: bool) -> None:
        self.idle = idle


class Job:
    restartable = False  # whether it runs a thread, as opposed to one task of a pool

    def __init__(self, thread: threading.Thread, run: Callable[[], object], due: Callable[[], float] = lambda: -math.inf) -> None:
        self.thread, self.run = thread, run
        self.context = events.thread_context()
        self.due = due  # returns the monotonic time from which the job may run


class Wait:
    """Blocked code that has started a job."""

    def __init__(self, done: Callable[[], object], deadline: float = math.inf, loop: Any = None) -> None:
        self.done, self.deadline, self.loop = done, deadline, loop

    def ready_at(self) -> float:
        if self.done():
            self.deadline = min(self.deadline, time.monotonic())
        return self.deadline


pending: list[Job] = []
waits: list[Wait] = []
responded = False  # whether the client has its response
keeps_workers = False  # whether idle workers start again in the next request, as they do in a shared instance
idle_workers: list[Job] = []


@contextlib.contextmanager
def switch_to(thread: threading.Thread, loop: Any = None) -> Iterator[None]:
    """Changes the current thread and its running event loop."""
    active, previous = vars(threading)['_active'], threading.current_thread()
    with contextlib.ExitStack() as restore:
        if asyncio := sys.modules.get('asyncio'):
            running = asyncio._get_running_loop()
            if running and (task := asyncio.current_task()):
                asyncio._leave_task(running, task)
                restore.callback(asyncio._enter_task, running, task)
            asyncio._set_running_loop(loop)
            restore.callback(asyncio._set_running_loop, running)
        active[threading.get_ident()] = thread
        restore.callback(active.__setitem__, threading.get_ident(), previous)
        yield


def next_job(allowed: Callable[[Job], bool] = bool) -> Job | None:
    now = time.monotonic()
    return next((job for job in pending if allowed(job) and job.due() <= now), None)


def next_due(allowed: Callable[[Job], bool] = bool) -> float:
    return min((job.due() for job in pending if allowed(job)), default=math.inf)


def run(job: Job, wait: Wait, quiet: bool = False) -> bool:
    """Runs a job and reports whether it was stopped while idle."""
    pending.remove(job)
    waits.append(wait)
    attributes = vars(job.thread).copy() if keeps_workers else {}  # Thread.run deletes its target.
    try:
        with switch_to(job.thread):
            job.context.copy().run(job.run)
    except Stopped as stop:
        if not (stop.idle and quiet):
            print(f'Thread {job.thread.name!r} was stopped while it waited: {LIMITATION}', file=sys.stderr)
        if stdlib.starting and not stop.idle:
            report_timer(frame.f_code for frame, _ in traceback.walk_tb(stop.__traceback__))
        if stop.idle and keeps_workers and job.restartable:
            vars(job.thread).update(attributes)
            idle_workers.append(job)
        return stop.idle
    finally:
        waits.pop()
    return False


def run_from_loop(loop: Any) -> float:
    """Runs one job between two iterations of an event loop, and returns the time until which the loop may wait."""
    if loop._stopping or not (job := next_job()):
        return next_due()
    run(job, Wait(lambda: loop._stopping, loop=loop), quiet=job.thread.daemon)
    return -math.inf


def wait_until(done: Callable[[], object], timeout: float | None = None, allowed: Callable[[Job], bool] = bool) -> bool:
    """Runs allowed jobs and event loops until done() is true or the timeout has passed, and returns done()."""
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    while not done():
        if job := next_job(allowed):
            run(job, Wait(done, deadline), quiet=job.thread.daemon)
        else:
            idle(min(deadline, next_due(allowed)), untimed=timeout is None)
        if time.monotonic() >= deadline:
            break
    return bool(done())


def idle(deadline: float, untimed: bool) -> None:
    for wait in reversed(waits):
        if wait.loop and wait.loop.step_deadline is None and wait.loop.has_work():
            wait.loop.step(deadline)
            return
    if deadline == math.inf:
        deadlock()
    if threading.current_thread().daemon:
        grace: float = GRACE if responded else DAEMON_GRACE
    else:
        grace = math.inf if responded else GRACE
    if any(deadline > wait.ready_at() + grace for wait in waits):
        raise Stopped(idle=untimed)
    sleep(max(0, deadline - time.monotonic()))


def deadlock() -> NoReturn:
    if waits:
        raise Stopped(idle=True)
    raise Deadlock(f'deadlock: no task or thread is left that could end this wait; {LIMITATION}')


def drain() -> None:
    """Runs the remaining jobs after the response."""
    while (due := next_due()) < math.inf:
        if job := next_job():
            run(job, Wait(lambda: True), quiet=True)
        else:
            sleep(max(0, due - time.monotonic()))


def finish_startup() -> None:
    """Runs the jobs that top-level code has queued. Workers that wait for input start again in each request."""
    workers = []
    while job := next_job():
        attributes = vars(job.thread).copy()  # Thread.run deletes its target.
        grace = 0 if job.thread.daemon else GRACE - DAEMON_GRACE  # The start has a time limit, so all count as daemons.
        if run(job, Wait(lambda: True, time.monotonic() - grace), quiet=True):
            vars(job.thread).update(attributes)
            workers.append(job)
    for job in pending:
        report_timer([getattr(getattr(job.thread, 'function', None), '__code__', None)])
    pending[:] = workers


def report_timer(work: Iterable[CodeType | None]) -> None:
    """Reports a timer of the startup, given the code that waits for it. An app does not rely on a package's housekeeping."""
    files = [code.co_filename for code in work if code and not code.co_filename.startswith('<')]
    if files and all(file.startswith('lib/') and not file.startswith(SCHEDULERS) for file in files):
        if not host.shared and not host.single:
            host.warn(f'{files[0]} leaves a timer at startup, which does not run between requests')
        return

    with contextlib.suppress(host.HostError):  # The previous release does not ask.
        host.call('start.timer')


def next_request() -> None:
    """Begins a request of a shared instance."""
    global responded, keeps_workers
    responded, keeps_workers = False, True
    pending.extend(idle_workers)
    idle_workers.clear()

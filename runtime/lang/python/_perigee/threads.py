"""Connects threading, concurrent.futures, AnyIO and asgiref to the scheduler."""
import _threading_local
import functools
import math
import queue
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from . import events, hooks, scheduler


def install() -> None:
    hooks.replace(threading, _allocate_lock=Waiter, local=_threading_local.local)
    hooks.replace(threading.Thread, start=start)
    hooks.replace(queue, SimpleQueue=vars(queue)['_PySimpleQueue'])
    hooks.replace(time, sleep=staticmethod(sleep))  # Like a built-in function, it must not bind as a class attribute.
    hooks.on_import('concurrent.futures.thread', patch_executor)
    hooks.on_import('anyio._backends._asyncio', patch_anyio)
    hooks.on_import('asgiref.current_thread_executor', patch_asgiref)


def sleep(seconds: float, /) -> None:
    if seconds >= 0 and (scheduler.pending or scheduler.waits):
        scheduler.wait_until(lambda: False, seconds, may_run_during_sleep)
    else:
        scheduler.sleep(seconds)


def may_run_during_sleep(job: scheduler.Job) -> bool:
    """A sleeping thread may hold a lock that its peers need, but a periodic thread must not starve the pools.

    Pool threads are never started, so they have no ident.
    """
    return not scheduler.waits or (job.thread.ident is None and threading.current_thread().ident is not None)


class Waiter:
    """The lock on which Condition.wait blocks. Events, semaphores, queues and futures are built on that method."""
    locked = False

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        if self.locked and not (blocking and scheduler.wait_until(lambda: not self.locked, timeout)):
            return False
        self.locked = True
        return True

    def release(self) -> None:
        self.locked = False


class ThreadHandle:
    """Replaces the handle of an operating system thread."""
    done = False

    def is_done(self) -> bool:
        return self.done

    def join(self, timeout: float | None = None) -> None:
        scheduler.wait_until(self.is_done, timeout)


def start(thread: Any) -> None:
    if thread._started.is_set():
        raise RuntimeError('threads can only be started once')
    handle = thread._os_thread_handle = ThreadHandle()
    thread._ident = id(thread)
    thread._started.set()

    def run() -> None:
        try:
            (events.thread_context() if thread._context is None else thread._context).run(thread.run)
        except scheduler.Stopped:
            raise
        except BaseException:
            thread._invoke_excepthook(thread)
        handle.done = True

    job = scheduler.Job(thread, run)
    job.restartable = True
    if type(thread).run is threading.Timer.run:
        due, thread.interval = time.monotonic() + thread.interval, 0
        job.due = lambda: -math.inf if thread.finished.is_set() else due
    scheduler.pending.append(job)


def submit(thread: threading.Thread, call: Callable[[], object], due: Callable[[], float] = lambda: -math.inf) -> Future[Any]:
    future: Future[Any] = Future()

    def run() -> None:
        if (future.done() and not future.cancelled()) or not future.set_running_or_notify_cancel():
            return
        try:
            result = call()
        except scheduler.Stopped:
            future.set_exception(TimeoutError(f'the task was stopped while it waited: {scheduler.LIMITATION}'))
            raise
        except BaseException as e:
            future.set_exception(e)
        else:
            future.set_result(result)

    scheduler.pending.append(scheduler.Job(thread, run, due))
    return future


class Pool:
    """The state of a ThreadPoolExecutor. All of its tasks share one thread identity."""

    def __init__(self, executor: Any) -> None:
        self.thread = threading.Thread(name=f'{executor._thread_name_prefix}_0', daemon=False)
        self.initialize = functools.cache(executor._create_worker_context().initialize)
        self.free = executor._max_workers
        self.futures: set[Future[Any]] = set()

    def run(self, call: Callable[[], object]) -> object:
        self.free -= 1
        try:
            self.initialize()
            return call()
        finally:
            self.free += 1

    def submit(self, call: Callable[[], object]) -> Future[Any]:
        future = submit(self.thread, lambda: self.run(call), lambda: -math.inf if self.free else math.inf)
        self.futures.add(future)
        future.add_done_callback(self.futures.discard)
        return future


def patch_executor(module: Any) -> None:
    def submit_task(self: Any, fn: Callable[..., object], /, *args: object, **options: object) -> Any:
        if self._shutdown:
            raise RuntimeError('cannot schedule new futures after shutdown')
        self._perigee_pool = self._perigee_pool or Pool(self)
        return self._perigee_pool.submit(functools.partial(fn, *args, **options))

    def shutdown(self: Any, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._shutdown = True
        futures = self._perigee_pool.futures if self._perigee_pool else ()
        for future in tuple(futures) if cancel_futures else ():
            future.cancel()
        if wait:
            scheduler.wait_until(lambda: not futures)

    hooks.replace(module.ThreadPoolExecutor, submit=submit_task, shutdown=shutdown, _perigee_pool=None)


def patch_asgiref(module: Any) -> None:
    """The thread that this executor sends work to is lower on the stack, so the work runs in its name."""
    module.CurrentThreadExecutor.submit = lambda self, fn, /, *args, **options: submit(self._work_thread, lambda: fn(*args, **options))


def patch_anyio(module: Any) -> None:
    """Replaces AnyIO's permanent worker threads, which run the synchronous endpoints of Starlette and FastAPI."""
    class Worker(module.WorkerThread):  # type: ignore[misc]
        """Is its own queue, and runs only while it has an item."""

        def start(self) -> None:
            self.queue, self.daemon = self, False
            self.items: list[object] = []

        def put_nowait(self, item: object) -> None:
            if item:
                self.items.append(item)
                scheduler.pending.append(scheduler.Job(self, self.run))

        def get(self, timeout: float | None = None) -> object:
            return self.items.pop(0) if self.items else None

        def task_done(self) -> None:
            pass

    module.WorkerThread = Worker

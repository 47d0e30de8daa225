"""Threads, asyncio and urllib behind a bare WSGI application. The path names the function to call."""
import asyncio
import contextvars
import json
import os
import queue
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor, as_completed

jobs, results, loaded = queue.Queue(), [], []


def work():
    while True:
        results.append(jobs.get() * 2)
        jobs.task_done()


threading.Thread(target=work, daemon=True).start()
threading.Thread(target=loaded.append, args=['settings']).start()


def fetch(path, data=None, timeout=60):
    try:
        with urllib.request.urlopen(os.environ['MOCK'] + path, data, timeout) as response:
            return response.read().decode()
    except urllib.error.HTTPError as e:
        return e.code
    except TimeoutError:
        return 'timeout'


def environment(environ):
    names = 'REMOTE_ADDR', 'HTTP_X_USER', 'SCRIPT_NAME', 'PATH_INFO', 'QUERY_STRING', 'RAW_URI', 'CONTENT_LENGTH'
    return [*map(environ.get, names), environ['wsgi.input'].read().decode()]


def pool(_):
    local = threading.local()
    local.role = 'main'
    with ThreadPoolExecutor(3, initializer=setattr, initargs=(local, 'role', 'worker')) as executor:
        failed = executor.submit(int, 'x')
        squares = sorted(f.result() for f in as_completed(executor.submit(pow, n, 2) for n in range(300)))
        roles = list(executor.map(lambda _: local.role, range(2)))
        loops = list(executor.map(lambda n: asyncio.run(asyncio.sleep(0.001, n)), range(20)))
    return [repr(failed.exception()), sum(squares), roles, local.role, loops]


def worker(_):
    for n in range(3):
        jobs.put(n)
    jobs.join()
    return [results, loaded]


def timers(_):
    fired, never = threading.Event(), threading.Event()
    watchdog = threading.Timer(600, never.set)
    watchdog.start()
    threading.Timer(0.05, fired.set).start()
    begun = time.monotonic()
    seen = [fired.wait(60), never.wait(0.1), time.monotonic() - begun >= 0.1, watchdog.is_alive()]
    watchdog.cancel()
    watchdog.join()
    return [*seen, never.is_set(), watchdog.is_alive()]


def tasks(_):
    user = contextvars.ContextVar('user')

    async def main():
        user.set('anna')
        loop, release = asyncio.get_running_loop(), threading.Event()
        async with asyncio.TaskGroup() as group:
            name = group.create_task(asyncio.to_thread(user.get))
            back = group.create_task(asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01, 'back'), loop).result()))
        try:
            await asyncio.wait_for(asyncio.to_thread(release.wait), 0.05)
        except TimeoutError:
            release.set()
        return [name.result(), back.result(), release.is_set()]
    return asyncio.run(main())


def periodic(_):
    """Monitoring libraries start such a thread. The pool's tasks share a lock, which they hold while they sleep."""
    lock = threading.Lock()

    def flush():
        while True:
            time.sleep(60)

    def throttled(n):
        with lock:
            time.sleep(0.01)
            return n

    async def main():
        threading.Thread(target=flush, daemon=True).start()
        return await asyncio.gather(*(asyncio.to_thread(throttled, n) for n in range(3)))
    return asyncio.run(main())


def outbound(_):
    return [json.loads(fetch('/echo', iter([b'a' * 400_000, b'b'])))['md5'], json.loads(fetch('/redirect'))['url'], fetch('/note/none'),
            fetch('/stall?ms=20'), fetch('/slow?ms=20000', timeout=0.2), fetch('/stall?ms=20000', timeout=0.2)]


def background(_):
    """The thread can only finish after the client has received this response and requested /release."""
    def run():
        while fetch('/note/released') == 404:
            time.sleep(0.2)
        fetch('/note/result', b'finished')
    threading.Thread(target=run).start()


def release(_):
    fetch('/note/released', b'yes')
    return fetch('/note/result')


def application(environ, start_response):
    name = environ['PATH_INFO'].split('/')[1]
    start_response('200 OK', [('Content-Type', 'application/json')])
    if name == 'broken':
        yield b'first'
        time.sleep(0.1)
        raise ValueError('the body failed')
    yield json.dumps(name and globals()[name](environ)).encode()

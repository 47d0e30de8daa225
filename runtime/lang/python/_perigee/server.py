"""Starts the program and serves its requests."""
import json
import os
import sys
import time
from collections.abc import Callable
from typing import Any

from . import clients, entry, heap, hooks, host, preload, scheduler, simple, stdlib, threads
from .exchange import Disconnected, Exchange, Handler, flush_logs, log_exception
from .program import ROOT, settings
from .stdlib import seeds

# The interpreter specializes bytecode after it has run several times.
WARM_UP_ROUNDS = 16
WARM_UP_SECONDS = 0.5


def start() -> Callable[[Any, Any], None]:
    """Loads the program and returns the function that the engine calls for each request."""
    if args := host.command:
        from . import command
        prepare_process()
        host.call('start.command')
        return lambda *_: command.run(args)
    try:
        handler = load()
    except BaseException:
        log_exception()
        flush_logs()
        os._exit(1)
    kept: list[Exchange] = []  # Discarding the instance is faster than dropping the request's resources one by one.

    def handle(request: Any, outparam: Any) -> None:
        if kept:
            kept.pop().body.close()  # The instance is shared.
        else:
            stdlib.before_request()
        if host.shared:
            scheduler.next_request()
        kept.append(exchange := Exchange(request, outparam))
        serve(handler, exchange)
    return handle


def prepare_process() -> None:
    with open('/app/env.json') as f:
        os.environ.clear()
        os.environ.update(json.load(f))
    os.chdir(ROOT)
    sys.argv[:] = [settings['file']]
    install_patches()


def load() -> Handler:
    prepare_process()
    preload.install()
    handler = entry.load()
    scheduler.finish_startup()
    stdlib.after_import()
    preload.run()
    warm_up(simple.adapt(lambda request: ''), '/')  # This runs only the runtime's own code.
    for path in warm_paths():
        warm_up_program(handler, path)
        scheduler.finish_startup()
    refuse_django_debug()
    host.call('start.lingers')
    host.call('start.outlives')
    stdlib.before_snapshot()
    flush_logs()  # Buffered output would be repeated by every request.
    heap.prepare_snapshot()
    return handler


def refuse_django_debug() -> None:
    """Judges the settings as the program has loaded them, because DEBUG often comes from a variable or another module."""
    django = getattr(sys.modules.get('django.conf'), 'settings', None)
    if settings.get('refuses_django_debug') and django is not None and django.configured and django.DEBUG:
        raise SystemExit("Django's DEBUG is on, so its error pages would show secrets to every visitor: "
                         'set DEBUG = False in its settings, or accept that with django_debug = true in perigee.toml')


def install_patches() -> None:
    stdlib.install()
    threads.install()
    clients.install()
    hooks.on_import('asyncio', '_perigee.eventloop:install')
    # Without DEBUG, Django prints nothing for an uncaught exception, and the host would not count it as an error.
    hooks.on_import('django.core.signals', lambda m: m.got_request_exception.connect(lambda **_: log_exception(), weak=False))


def warm_paths() -> list[str]:
    """Returns the paths of the manifest, or those with which the host measures the effect of "warm" on a private copy."""
    paths: list[str] = settings.get('warm') or host.call('start.warmPaths')
    return paths if paths and host.call('start.phase', 'preload') else []  # The host refuses a warm-up that it has discarded.


def warm_up_program(handler: Handler, path: str) -> None:
    rounds: list[set[seeds.Draw]] = []

    def tracking_handler(exchange: Exchange) -> None:
        handler(exchange)
        rounds.append(seeds.take_draws())

    stdlib.before_warm_up()
    seeds.begin_warm_up()
    try:
        status = warm_up(tracking_handler, path)
        if len(rounds) == 1 and rounds[0] and status < 500:  # A second round shows which values were kept.
            tracking_handler(Exchange(target=path))
    except BaseException:
        print(f'the warm-up request GET {path} failed: fix the error or remove the path from "warm"', file=sys.stderr)
        raise
    if status >= 400:
        host.warn(f'the warm-up request GET {path} got status {status}: check the path in "warm"')
    if len(rounds) > 1 and not settings.get('shares_random'):
        seeds.report_kept_values(path, rounds[0].difference(*rounds[1:]))


def warm_up(handler: Handler, target: str) -> int:
    """Returns the last status. A request that fails is not repeated, because it would log the same error again."""
    deadline = time.monotonic() + WARM_UP_SECONDS
    for _ in range(WARM_UP_ROUNDS):
        handler(exchange := Exchange(target=target))
        if exchange.status >= 500 or time.monotonic() > deadline:
            break
    return exchange.status


def serve(handler: Handler, exchange: Exchange) -> None:
    try:
        handler(exchange)
    except BaseException as e:
        if not isinstance(e, Disconnected) and not isinstance(e.__context__, Disconnected):  # Starlette translates it.
            log_exception('background work' if exchange.finished and exchange.status != 500 else '')
        # A response that has begun stays unfinished, so that the client sees that it is incomplete.
        if not exchange.status:
            exchange.respond(500)
    if scheduler.pending:
        exchange.release_client()
        scheduler.drain()
    flush_logs()

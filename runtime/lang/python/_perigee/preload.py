"""Does work before the snapshot that libraries leave to the first request, because every request would repeat it.

The work must be invisible. It may import modules and compile templates, but never calls a handler or evaluates a lazy
object. An import cannot be undone, so if the work has used something that a request would see differently, the host
discards the instance and starts the program again without it (enginepreload.go).
"""
import contextlib
import importlib
import os
import sys
from types import ModuleType
from typing import NoReturn

from . import hooks, host, outbound, scheduler
from .exchange import flush_logs
from .program import settings
from .stdlib import seeds

# Libraries import the modules on the right on first use.
LAZY_IMPORTS = {
    'anyio': ['anyio._backends._asyncio', 'anyio.to_thread'],
    'asyncio': ['concurrent.futures.thread'],
    'httpx': ['httpcore', 'certifi'],
    'httpx2': ['httpcore2'],
    'requests': ['netrc'],
    'werkzeug': ['encodings.idna'],
}


def install() -> None:
    """Runs before the program is imported."""
    if settings.get('startup_hooks', True):
        for package in 'flask', 'werkzeug', 'blinker':
            hooks.on_import(package, record_library)


def record_library(package: ModuleType) -> None:
    if seeds.draws is not None:  # A library that a request imports gets no rehearsal.
        from .platforms import flask_rehearsal
        flask_rehearsal.record(package)


def run() -> None:
    if not settings.get('startup_hooks', True):
        return
    before = host.call('start.preload')
    if before['discarded']:
        if not settings.get('warm') and not host.shared:
            host.warn(f'every request imports the Django URLconf or other late modules, which is slow, because they use {before["discarded"]}: '
                      'import them in top-level code if requests may share the result, or set isolation = "shared"')
        return
    seeds.take_draws()
    used: list[str] = []
    with outbound.record_network_use() as attempts:
        try:
            prepare_libraries(used)
            scheduler.finish_startup()
        finally:  # A failure may be due to the missing network.
            if attempts:
                discard('the network')
    if used:
        discard(used[0])
    if draws := seeds.take_draws():
        discard(f'random values (in {min(draw.callers[0] for draw in draws)})')
    if host.call('start.preload')['clockReads'] != before['clockReads']:
        discard('the time of day')


def prepare_libraries(used: list[str]) -> None:
    """Adds to used whatever the work has read that belongs to a request."""
    if 'django.core.handlers.base' in sys.modules:
        from .platforms import django
        django.preload(used)
    for library, names in LAZY_IMPORTS.items():
        for name in names if library in sys.modules else ():
            with contextlib.suppress(ImportError):
                importlib.import_module(name)
    if 'flask.app' in sys.modules:
        from .platforms import flask, flask_rehearsal
        flask.preload()
        if not settings.get('warm') and not host.shared:
            with contextlib.suppress(Exception):  # An unknown version is left to initialize itself in each request.
                flask_rehearsal.rehearse()


def discard(reason: str) -> NoReturn:
    host.call('start.discard', reason)
    flush_logs()
    os._exit(1)

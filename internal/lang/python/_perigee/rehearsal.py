"""Provides handlers that run before the snapshot in place of the program's own.

Libraries fill caches on first use, and the interpreter specializes bytecode that has run several times. Without a
rehearsal, every request would repeat that work.
"""
import sys
from collections.abc import Iterator

from . import simple
from .exchange import Handler


def handlers() -> Iterator[Handler]:
    yield simple.adapt(lambda request: '')
    if 'flask.app' in sys.modules:
        from .platforms import flask
        yield from flask.prepare()

"""Reseeds random number generators for each request, which would otherwise continue from the same snapshot.

Values that top-level code has already drawn cannot be replaced, so the deploy warns about them.
"""
import os
import random
import sys
import time
import weakref
from types import FrameType
from typing import Any

from .. import host
from . import fork

SEED_BYTES = 32  # Without an argument, seed reads 2,496 bytes in ten host calls.

original_seed = random.Random.seed
unpredictable: weakref.WeakValueDictionary[int, random.Random] = weakref.WeakValueDictionary()
generators: list[random.Random] = [vars(random)['_inst']]

# These modules of the standard library draw random bytes on behalf of their callers.
RANDOM_MODULES = 'random', 'secrets', 'uuid'

original_urandom = os.urandom
first_position = random.getstate()[1][-1]  # It advances with each number that the functions of random draw.
drawing_modules: set[str] | None = set()  # the modules whose top-level code has drawn random bytes; None afterwards


def is_current_time(value: object) -> bool:
    now = time.time()
    return isinstance(value, int | float) and any((now - 60) * unit < value < (now + 60) * unit for unit in (1, 1e3, 1e6, 1e9))


def tracking_seed(self: random.Random, a: Any = None, version: int = 2) -> None:
    """Replaces Random.seed during startup. A generator with a fixed seed keeps its sequence."""
    original_seed(self, a, version)
    if a is None or is_current_time(a):
        unpredictable[id(self)] = self
    else:
        unpredictable.pop(id(self), None)


def tracking_urandom(size: int, /) -> bytes:
    """Replaces os.urandom while top-level code runs. Modules that import it by name keep it."""
    if drawing_modules is not None:
        frame: FrameType | None = sys._getframe(1)
        while frame and frame.f_globals.get('__name__') in RANDOM_MODULES:
            frame = frame.f_back
        if frame and not frame.f_code.co_filename.startswith(('<python>', '<perigee>')):
            drawing_modules.add(frame.f_globals.get('__name__', ''))
    return original_urandom(size)


def install() -> None:
    setattr(random.Random, 'seed', tracking_seed)
    vars(os)['urandom'] = vars(random)['_urandom'] = tracking_urandom


def report_shared_values() -> None:
    """Tells the host if top-level code has drawn random values, except in modules that renew them after a fork."""
    global drawing_modules
    drawn = (drawing_modules or set()) - fork.aware_modules or random.getstate()[1][-1] != first_position
    drawing_modules = None
    vars(os)['urandom'] = vars(random)['_urandom'] = original_urandom
    if drawn and host.node_settings:
        # The host warns about any draw between these two calls, unless the manifest accepts shared values.
        host.call('start.phase', 'runtime')
        os.urandom(1)
        host.call('start.phase', 'top-level')


def before_snapshot() -> None:
    setattr(random.Random, 'seed', original_seed)
    generators.extend(unpredictable.values())


def before_request() -> None:
    for generator in generators:
        original_seed(generator, int.from_bytes(os.urandom(SEED_BYTES)))

"""Reseeds random number generators for each request, which would otherwise continue from the same snapshot."""
import os
import random
import time
import weakref
from typing import Any

SEED_BYTES = 32  # Without an argument, seed reads 2,496 bytes in ten host calls.

original_seed = random.Random.seed
unpredictable: weakref.WeakValueDictionary[int, random.Random] = weakref.WeakValueDictionary()
generators: list[random.Random] = [vars(random)['_inst']]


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


def install() -> None:
    setattr(random.Random, 'seed', tracking_seed)


def before_snapshot() -> None:
    setattr(random.Random, 'seed', original_seed)
    generators.extend(unpredictable.values())


def before_request() -> None:
    for generator in generators:
        original_seed(generator, int.from_bytes(os.urandom(SEED_BYTES)))

"""Corrections to the engine's standard library."""
import random
from typing import Any

DRAWS = 'random', 'getrandbits', 'getstate', 'setstate', 'seed'
GENERATOR = vars(random)['_inst']


def seeding(name: str) -> Any:
    def draw(self: Any, *args: object, **options: object) -> Any:
        if self.__class__ == Unseeded:
            self.__class__ = random.Random
            self.seed()
        return getattr(random.Random, name)(self, *args, **options)
    return draw


Unseeded = type('Unseeded', (random.Random,), {name: seeding(name) for name in DRAWS})


def before_snapshot() -> None:
    """Makes the first draw of each request seed the generator. Otherwise all requests would draw the same numbers."""
    GENERATOR.__class__ = Unseeded
    for name in DRAWS:
        setattr(random, name, getattr(GENERATOR, name))


install = before_request = before_snapshot

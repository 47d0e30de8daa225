"""Reseeds random number generators for each request, which would otherwise continue from the same snapshot.

Values that were drawn and kept cannot be replaced. The deploy refuses those of top-level code, and discards a warm-up.
"""
import functools
import itertools
import os
import random
import sys
import time
import traceback
import weakref
from types import FrameType
from typing import Any, NamedTuple

from .. import host
from . import fork, survivors

SEED_BYTES = 32  # Without an argument, seed reads 2,496 bytes in ten host calls.

original_seed = random.Random.seed
unpredictable: weakref.WeakValueDictionary[int, random.Random] = weakref.WeakValueDictionary()
generators: list[random.Random] = [vars(random)['_inst']]

# These modules of the standard library draw random bytes on behalf of their callers.
RANDOM_MODULES = 'random', 'secrets', 'uuid'

# These modules draw a value only to compare, number or seal their own data, so the requests of one process would share it too.
PRIVATE_KEY_MODULES = 'mcp.server.request_state', 'openai.lib.bedrock', 'rich.style'

original_urandom = os.urandom
position = random.getstate()[1][-1]  # It advances with each number that the functions of random draw.
has_fixed_seed = False  # whether the program has given those functions a seed of its own
first_number_caller = ''  # FILE:LINE; direct calls of random are not seen
NUMBER_METHODS = 'random', 'getrandbits'  # The other methods of a generator call these.

# A draw is identified by its innermost callers, so that the users of one helper function are told apart.
CALLERS = 4


class Draw(NamedTuple):
    module: str
    callers: tuple[str, ...]  # FILE:LINE, innermost first
    is_uuid: bool = False
    is_probe: bool = False  # a direct call for one byte, with which passlib tests that os.urandom works

    @property
    def is_harmless(self) -> bool:
        """Packages name their private keys with UUIDs, as OpenTelemetry does in FastAPI. Pools and secrets take plain bytes."""
        return (self.is_uuid or self.is_probe or self.module in PRIVATE_KEY_MODULES) and self.callers[0].startswith('lib/')


draws: set[Draw] | None = set()  # the draws since the last call of take_draws; None after startup

# A shorter value could occur in the heap by chance.
MIN_SEARCHED_BYTES = 8
# The start of each longer value that a warm-up request has drawn, reversed so that a search does not find this copy.
drawn_values: dict[bytes, Draw] | None = None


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


def tracking_module_seed(a: Any = None, version: int = 2) -> None:
    """Replaces random.seed during startup. The numbers that follow a fixed seed are the same on every host."""
    global has_fixed_seed, position
    note_numbers()
    original_seed(generators[0], a, version)
    has_fixed_seed = a is not None and not is_current_time(a)
    position = random.getstate()[1][-1]


def tracking_number(name: str, *args: int) -> Any:
    """Replaces one of NUMBER_METHODS during startup, for the generator behind the functions of random."""
    global first_number_caller, position
    draw = getattr(random.Random, name)
    if draws is None:  # A module has imported this function by name.
        return draw(generators[0], *args)

    if sys._getframe(1).f_globals.get('__name__') in PRIVATE_KEY_MODULES:
        note_numbers()
        number = draw(generators[0], *args)
        position = random.getstate()[1][-1]
        return number

    if not first_number_caller and not has_fixed_seed:
        frames = traceback.walk_stack(sys._getframe(1))
        first_number_caller = next((f'{f.f_code.co_filename}:{line}' for f, line in frames if not f.f_code.co_filename.startswith('<')), '')
    return draw(generators[0], *args)


def note_numbers() -> None:
    """Records a draw if the functions of random have returned unpredictable numbers since the last call."""
    global position
    previous, position = position, random.getstate()[1][-1]
    if position != previous and not has_fixed_seed and draws is not None:
        draws.add(Draw('random', (first_number_caller or 'a caller of the module random',)))


def tracking_urandom(size: int, /) -> bytes:
    """Replaces os.urandom during startup. Modules that import it by name keep it."""
    value = original_urandom(size)
    if draws is not None:
        frame: FrameType | None = sys._getframe(1)
        caller = sys._getframe(1).f_globals.get('__name__')
        while frame and frame.f_globals.get('__name__') in RANDOM_MODULES:
            frame = frame.f_back
        if frame and not frame.f_code.co_filename.startswith(('<python>', '<perigee>')):
            stack = itertools.islice(traceback.walk_stack(frame), CALLERS)
            callers = tuple(f'{f.f_code.co_filename}:{line}' for f, line in stack if not f.f_code.co_filename.startswith('<perigee>'))
            draws.add(draw := Draw(frame.f_globals.get('__name__', ''), callers, caller == 'uuid', size == 1 and caller not in RANDOM_MODULES))
            if drawn_values is not None and size >= MIN_SEARCHED_BYTES and draw.module not in fork.aware_modules:
                drawn_values[value[:survivors.PREFIX_BYTES][::-1]] = draw
    return value


def install() -> None:
    setattr(random.Random, 'seed', tracking_seed)
    vars(random)['seed'] = tracking_module_seed
    vars(generators[0]).update({name: functools.partial(tracking_number, name) for name in NUMBER_METHODS})
    vars(random)['getrandbits'] = generators[0].getrandbits
    vars(os)['urandom'] = vars(random)['_urandom'] = tracking_urandom


def take_draws() -> set[Draw]:
    """Returns and forgets the draws so far, except those of modules that renew their values after a fork."""
    global draws
    note_numbers()
    taken, draws = {draw for draw in draws or () if draw.module == 'random' or draw.module not in fork.aware_modules}, set()
    return taken


def begin_warm_up() -> None:
    global drawn_values
    take_draws()
    drawn_values = {}


def report_kept_values(path: str, unrepeated: set[Draw]) -> None:
    """Makes the host discard a warm-up request whose values are still in the heap, or that made draws which its
    repetition did not make, as for a lazily created key."""
    global drawn_values
    values, drawn_values = drawn_values or {}, None
    kept = unrepeated or {values[value] for value in survivors.find(values)}
    if not kept:
        return
    place = min(draw.callers[0] for draw in kept)
    print(f'the warm-up request GET {path} keeps a random value from {place}, which all requests would share', file=sys.stderr)
    original_urandom(1)
    host.call('start.phase', 'warm-up')


def report_shared_values() -> None:
    """Tells the host if top-level code has drawn random values."""
    if taken := [draw for draw in take_draws() if not draw.is_harmless]:
        # The host attributes a draw within this phase to the top-level code of the module.
        host.call('start.phase', 'runtime')
        host.call('start.module', min(draw.callers[0] for draw in taken))
        original_urandom(1)
        host.call('start.module', '')
        host.call('start.phase', 'top-level')


def before_snapshot() -> None:
    global draws, drawn_values
    draws = drawn_values = None
    vars(os)['urandom'] = vars(random)['_urandom'] = original_urandom
    setattr(random.Random, 'seed', original_seed)
    vars(random)['seed'] = generators[0].seed
    for name in NUMBER_METHODS:
        vars(generators[0]).pop(name, None)
    vars(random)['getrandbits'] = generators[0].getrandbits
    generators.extend(unpredictable.values())


def before_request() -> None:
    for generator in generators:
        original_seed(generator, int.from_bytes(os.urandom(SEED_BYTES)))

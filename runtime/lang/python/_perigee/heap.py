"""Arranges the heap so that a request writes to few pages. The host has to restore each page that a request changes."""
import gc
import re
import sys
import types
from typing import Any

from . import host

# Objects of these types have no finalizers, and few programs free those that they created during startup.
IMMORTAL_TYPES = [
    str, bytes, int, float, tuple, frozenset, property, staticmethod, classmethod, re.Pattern,
    types.CodeType, types.FunctionType, types.ModuleType, types.BuiltinFunctionType, types.MethodDescriptorType,
    types.ClassMethodDescriptorType, types.WrapperDescriptorType, types.GetSetDescriptorType, types.MemberDescriptorType,
]

BATCH = 4096  # objects per host call
FILLER_SIZES = [2048, 512, 256, *range(192, 23, -8)]  # bytes, including the header of a bytes object
HEADROOM = 2 << 20  # Free memory in the snapshot, in bytes. Growing the memory in each request is slow.

fillers: list[object] = []


def prepare_snapshot() -> None:
    gc.collect()
    is_reset = not host.shared and not host.single
    if is_reset and sys.version_info[:2] == (3, 14):
        immortalize()
    gc.freeze()  # Collections during a request skip the objects in the snapshot.
    if is_reset:
        fill_holes()
        gc.freeze()


def immortalize() -> None:
    """Stops the reference counting of code, constants, classes and namespaces, which would write to all their pages."""
    allowed = [*IMMORTAL_TYPES, *family(type)]
    objects = gc.get_objects()
    # isinstance would read __class__, which makes a lazy proxy create its target.
    objects += [o.__code__.co_consts for o in objects if type(o) is types.FunctionType]
    for at in range(0, len(objects), BATCH):
        batch = objects[at:at + BATCH]
        mark(batch + gc.get_referents(*batch), allowed)
    mark([vars(module) for module in sys.modules.values() if type(module) is types.ModuleType], [dict])


def mark(objects: list[Any], allowed: list[Any]) -> None:
    host.call('start.immortalize', id(objects), id(allowed))


def family(cls: type) -> list[type]:
    """Returns a class and all its subclasses."""
    subclasses: list[type] = type.__subclasses__(cls)
    return [cls, *(member for subclass in subclasses for member in family(subclass))]


def fill_holes() -> None:
    """Occupies the small free blocks that are scattered over the heap, so that new objects are next to each other."""
    header = sys.getsizeof(b'')
    chain: object = None
    for size in FILLER_SIZES:
        previous = run = 0
        while run < 64:  # A long run of adjacent blocks comes from a large free area.
            block = bytes(size - header)
            run = run + 1 if 0 < id(block) - previous <= size + 64 else 0
            previous, chain = id(block), (block, chain)
    fillers.append(chain)
    bytes(HEADROOM)

"""The host call: synchronous access to the services that Perigee implements in Go.

Package internal/host/hostcall describes the operations and the frame format.
"""
import json
import struct
import sys
from typing import Any

from wit_world import imports

NULL, BOOL, NUMBER, STRING, BYTES, JSON, ERROR = range(7)
TAG_BITS = 3
HEADER = struct.Struct('<I')
DOUBLE = struct.Struct('<d')

# PERIGEE_PYTHON may select the engine of an earlier release, which has no host call.
available = hasattr(imports, 'host')


class HostError(Exception):
    """An error from a host operation. The code is a name such as ECONNRESET or ERR_OUT_OF_RANGE."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def call(op: str, *args: object) -> Any:
    """Runs a host operation and returns its result. Dictionaries and lists are passed as JSON."""
    if not available:
        raise NotImplementedError(f'{op} needs a newer Python engine: unset PERIGEE_PYTHON and deploy again')
    parts: list[bytes] = []
    for value in op, *args:
        tag, payload = encode(value)
        parts += HEADER.pack(len(payload) << TAG_BITS | tag), payload
    reply = imports.host.exchange(b''.join(parts))
    return decode(reply[0] % (1 << TAG_BITS), reply[HEADER.size:])


def subscribe(op: str, *args: object) -> Any:
    """Runs an operation that returns an event, and returns the event as a wasi:io pollable."""
    call(op, *args)
    return imports.monotonic_clock.subscribe_instant(0)  # The host substitutes the event for this timer.


def encode(value: object) -> tuple[int, bytes]:
    match value:
        case str():
            return STRING, value.encode()
        case bytes() | bytearray() | memoryview():
            return BYTES, bytes(value)
        case None:
            return NULL, b''
        case bool():
            return BOOL, bytes([value])
        case int() | float():
            return NUMBER, DOUBLE.pack(value)
    return JSON, json.dumps(value).encode()


def decode(tag: int, payload: bytes) -> Any:
    if tag == BYTES:
        return payload
    if tag == NULL:
        return None
    if tag == BOOL:
        return payload != b'\0'
    if tag == NUMBER:
        number, = DOUBLE.unpack(payload)
        return int(number) if number.is_integer() else number
    if tag == STRING:
        return payload.decode(errors='replace')
    if tag == ERROR:
        raise HostError(**json.loads(payload))
    return json.loads(payload)


def warn(message: str) -> None:
    """Reports a problem of the startup to the person who deploys. Nodes of earlier releases only log it."""
    try:
        call('start.warn', message)
    except (HostError, NotImplementedError):
        print(message, file=sys.stderr)


def read_settings() -> dict[str, Any] | None:
    try:
        return dict(call('start.settings'))
    except (HostError, NotImplementedError):
        return None


# None with the engine or on a node of an earlier release (runtime/abi/wasip2/enginestart.go).
node_settings = read_settings()
can_watch_client = bool(node_settings and node_settings.get('watch'))
command: list[str] | None = node_settings.get('command') if node_settings else None
shared = bool(node_settings and node_settings['shared'])
single = bool(node_settings and node_settings.get('single'))

"""The host call: synchronous access to the services that Perigee implements in Go.

Package hostcall describes the operations and the frame format.
"""
import json
import struct
from typing import Any

from wit_world import imports

NULL, BOOL, NUMBER, STRING, BYTES, JSON, ERROR = range(7)
TAG_BITS = 3
HEADER = struct.Struct('<I')
DOUBLE = struct.Struct('<d')


class HostError(Exception):
    """An error from a host operation. The code is a name such as ECONNRESET or ERR_OUT_OF_RANGE."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def call(op: str, *args: object) -> Any:
    """Runs a host operation and returns its result. Dictionaries and lists are passed as JSON."""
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
    """Reports a problem of the startup to the person who deploys."""
    call('start.warn', message)


node_settings: dict[str, Any] = call('start.settings')  # enginestart.go
command: list[str] | None = node_settings.get('command')
shared = bool(node_settings['shared'])
single = bool(node_settings.get('single'))
has_exchange = bool(node_settings.get('call'))  # Nodes of 0.10 lack http.exchange.

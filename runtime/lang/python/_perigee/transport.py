"""Moves the client's request and its response between the program and the host."""
import json
from collections.abc import Iterable
from typing import Any

from wit_world import imports

from . import host, wasi

Head = tuple[str, str, str, str, wasi.Headers]  # method, scheme, host, target, headers, all decoded as Latin-1

FINISH, RELEASE = 1, 2  # The flags of http.send.


def frame(value: object) -> bytes:
    tag, payload = host.encode(value)
    return host.HEADER.pack(len(payload) << host.TAG_BITS | tag) + payload


HEAD_CALL, SEND_CALL = frame('http.head'), frame('http.send')
FLAGS = [frame(flags) for flags in range(4)]


class Transport:
    """Uses two host operations (enginepython.go), which cost a fraction of the calls of wasi:http."""
    head = b''  # the status and the headers, until they are sent

    def __init__(self, request: Any, outparam: Any) -> None:
        self.resources = request, outparam  # Dropping them would cost two more calls.

    def read_head(self) -> Head:
        lines = imports.host.exchange(HEAD_CALL)[host.HEADER.size:].decode('latin-1').split('\n')
        method, scheme, authority, target = lines[:4]
        return method, scheme, authority, target, list(zip(lines[4::2], lines[5::2]))

    def begin(self, status: int, headers: Iterable[tuple[str, str]]) -> None:
        lines = [str(int(status))]
        for name, value in headers:
            if name.lower() not in wasi.CONNECTION_HEADERS:
                lines += name, value.strip(' \t')
        text = '\n'.join(lines)
        if text.count('\n') != len(lines) - 1:
            raise ValueError(f'invalid character in one of the headers {lines[1::2]}')
        self.head = text.encode('latin-1')

    def send(self, data: bytes, flags: int) -> None:
        if len(data) > wasi.CHUNK:
            for at in range(0, len(data), wasi.CHUNK):
                self.send(data[at:at + wasi.CHUNK], flags if at + wasi.CHUNK >= len(data) else 0)
            return
        head, self.head, pack = self.head, b'', host.HEADER.pack
        reply = imports.host.exchange(b''.join((
            SEND_CALL, pack(len(head) << host.TAG_BITS | host.STRING), head, pack(len(data) << host.TAG_BITS | host.BYTES), data, FLAGS[flags])))
        if reply[0] != host.NULL:  # A header is invalid.
            raise ValueError(json.loads(reply[host.HEADER.size:])['message'])

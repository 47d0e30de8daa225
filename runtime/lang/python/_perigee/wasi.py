"""Streams and headers of wasi:http, for both incoming and outgoing requests.

An operation that may have to wait is a generator that yields pollables. block runs it synchronously and
eventloop.complete runs it under asyncio.
"""
import io
import weakref
from collections.abc import Callable, Generator, Iterable
from typing import Any, TypeVar, cast

from componentize_py_runtime import drop_resource
from componentize_py_types import Err
from wit_world.imports import monotonic_clock, poll, streams, types

from . import hooks

T = TypeVar('T')
Operation = Generator[Any, None, T]
Headers = list[tuple[str, str]]

CHUNK = 65536
MAX_SECONDS = 1e9  # Longer timeouts would overflow.

resident = False  # The instance takes events, so no end of a request closes its streams.

# The host manages connections and rejects these headers.
CONNECTION_HEADERS = {
    'connection', 'expect', 'host', 'http2-settings', 'keep-alive', 'proxy-authenticate', 'proxy-authorization',
    'proxy-connection', 'te', 'transfer-encoding', 'upgrade',
}


class Finalizer:
    """Returns a resource to the host. The engine's bindings use weakref.finalize for this, which is much slower."""
    __slots__ = 'func', 'args'

    def __init__(self, func: Callable[..., None] | None, args: tuple[object, ...]) -> None:
        self.func, self.args = func, args

    def detach(self) -> tuple[object, ...]:
        func, self.func = self.func, None
        return None, func, self.args, None

    def __del__(self) -> None:
        if self.func:
            self.func(*self.args)


def new_finalizer(cls: type, owner: object, func: Any, /, *args: object, **options: object) -> object:
    return Finalizer(func, args) if func is drop_resource else object.__new__(cls)


hooks.replace(weakref.finalize, __new__=new_finalizer)


def nanoseconds(seconds: float) -> int:
    return int(min(max(seconds, 0), MAX_SECONDS) * 1e9)


def wait(pollables: list[Any], timeout: float | None) -> list[Any]:
    """Returns the pollables that are ready, or none after the timeout."""
    timer = [] if timeout is None else [monotonic_clock.subscribe_duration(nanoseconds(timeout))]
    return [pollables[i] for i in poll.poll(pollables + timer) if i < len(pollables)]


def block(operation: Operation[T], timeout: float | None = None) -> T:
    """Runs an operation. As with a socket, the timeout applies to each wait."""
    try:
        while wait([next(operation)], timeout):
            pass
    except StopIteration as end:
        return cast(T, end.value)
    operation.close()
    raise TimeoutError('timed out')


def to_fields(headers: Iterable[tuple[str, str]]) -> Any:
    """Converts the headers of an outgoing request."""
    named = [(name.lower(), value.strip(' \t')) for name, value in headers]
    entries = [(name, value.encode('latin-1')) for name, value in named if name not in CONNECTION_HEADERS]
    if any(name == 'connection' and 'close' in value.lower() for name, value in named):
        try:
            return types.Fields.from_list([*entries, ('connection', b'close')])
        except Err:
            pass  # A node of release 0.10 forbids the header.
    try:
        return types.Fields.from_list(entries)
    except Err:
        raise ValueError(f'invalid character in one of the headers {[name for name, _ in entries]}') from None


def decode_headers(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    return [(name.decode('latin-1'), value.decode('latin-1')) for name, value in headers]


def encode_headers(headers: Headers) -> list[tuple[bytes, bytes]]:
    return [(name.encode('latin-1'), value.encode('latin-1')) for name, value in headers]


def write(stream: Any, data: bytes) -> Operation[None]:
    rest = memoryview(data)
    while rest:
        if room := stream.check_write():
            stream.write(bytes(rest[:room]))
            rest = rest[room:]
        else:
            yield stream.subscribe()


class Body(io.RawIOBase):
    """The body of an incoming request or response, opened by the first read. Without a message it is empty."""
    stream: Any = None

    def __init__(self, message: Any) -> None:
        self.message = message

    def next_chunk(self, size: int = CHUNK) -> Operation[bytes]:
        """Returns up to size bytes, or none at the end."""
        if not self.message or not size:
            return b''
        if not self.stream:
            self.body = self.message.consume()
            self.stream = self.body.stream()
        try:
            while not (chunk := self.stream.read(size)):
                yield self.stream.subscribe()
            return bytes(chunk)
        except Err as e:
            if isinstance(e.value, streams.StreamError_Closed):
                return b''
            raise ConnectionResetError(f'incomplete body: {e.value.value.to_debug_string()}') from None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunk = block(self.next_chunk(min(len(buffer), CHUNK)))
        buffer[:len(chunk)] = chunk
        return len(chunk)

    def close(self) -> None:
        self.stream = self.body = self.message = None
        super().close()

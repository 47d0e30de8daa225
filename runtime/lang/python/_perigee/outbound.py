"""Outgoing HTTP requests. The host checks the manifest's outbound list, pools connections and verifies TLS."""
import contextlib
import errno
import gc
import json
import socket
import sys
import weakref
from collections.abc import Callable, Iterator
from time import monotonic
from typing import Any

from componentize_py_types import Err
from wit_world import imports
from wit_world.imports import outgoing_handler, types

from . import host, transport, wasi

METHODS = {name.upper(): getattr(types, 'Method_' + name) for name in 'Get Head Post Put Delete Connect Options Trace Patch'.split()}

SPARE_PLACES = 64  # See places.go in package mailbox.
ABANDONED_AFTER = 5  # seconds without a read


class ConnectError(ConnectionError):
    """The request was not sent."""


class Refused(ConnectError, ConnectionRefusedError):
    pass


class ConnectTimeout(ConnectError, TimeoutError):
    pass


class UnknownHost(ConnectError, socket.gaierror):
    pass


def authority(host: str, port: int, tls: bool) -> str:
    name = f'[{host}]' if ':' in host and not host.startswith('[') else host
    return name if port == (443 if tls else 80) else f'{name}:{port}'


def is_host_header(header: str, host: str, port: int, tls: bool) -> bool:
    """Reports whether a Host header names the server itself. wasi:http cannot send any other."""
    return header.lower().removesuffix(':443' if tls else ':80') == authority(host.lower(), port, tls)


class ResponseBody(wasi.Body):
    """A response body that reclaim_places may close."""
    discarded = False

    def __init__(self, message: Any) -> None:
        super().__init__(message)
        self.mark_used()

    def mark_used(self) -> None:
        self.used_at = monotonic()
        unused_bodies[id(self)] = self

    def next_chunk(self, size: int = wasi.CHUNK) -> wasi.Operation[bytes]:
        if self.discarded:
            raise ConnectionResetError('the response was closed, because it was unused while too many others were open')

        unused_bodies.pop(id(self), None)
        ended = False
        try:
            chunk = yield from super().next_chunk(size)
            ended = size > 0 and not chunk
            return chunk
        finally:
            if self.message and not ended:
                self.mark_used()

    def close(self) -> None:
        unused_bodies.pop(id(self), None)
        super().close()


# The unfinished responses on which no read is waiting, from the least recently used.
unused_bodies: weakref.WeakValueDictionary[int, ResponseBody] = weakref.WeakValueDictionary()


def reclaim_places() -> bool:
    """Closes abandoned responses, which would stay open for the life of a resident instance. Reports whether there were any."""
    before = len(unused_bodies)
    if before:
        gc.collect()  # The responses of most libraries are part of a reference cycle.
    if len(unused_bodies) < before:
        return True

    # The program still refers to these responses. If it has read them recently, the new request fails instead.
    oldest = list(unused_bodies.values())[:-SPARE_PLACES]
    excess = [body for body in oldest if monotonic() - body.used_at >= ABANDONED_AFTER]
    for body in excess:
        body.discarded = True
        body.close()
    if excess:
        print(f'closed {len(excess)} unused responses to make room for new requests: close each response', file=sys.stderr)
    return bool(excess)


class Call:
    """One request. Write its body, wait for the response, and then read status, headers and body."""
    status = 0  # 0 until the response has arrived
    headers: wasi.Headers

    def __init__(self, method: str, tls: bool, host: str, target: str, headers: wasi.Headers, connect_timeout: float | None = None) -> None:
        self.origin = f'{"https" if tls else "http"}://{host}'
        self.method, self.body = method, wasi.Body(None)
        self.upload: Any = None
        self.stream: Any = None
        self.send(method, tls, host, target, headers, connect_timeout)

    def send(self, method: str, tls: bool, host: str, target: str, headers: wasi.Headers, connect_timeout: float | None) -> None:
        request = types.OutgoingRequest(wasi.to_fields(headers))
        options = types.RequestOptions()
        if connect_timeout is not None:
            options.set_connect_timeout(wasi.nanoseconds(connect_timeout))
        if any(name.lower() in ('content-length', 'transfer-encoding') for name, _ in headers):
            self.upload = request.body()
            self.stream = self.upload.write()
        try:
            request.set_method(METHODS[method]() if method in METHODS else types.Method_Other(method))
            request.set_scheme(types.Scheme_Https() if tls else types.Scheme_Http())
            request.set_authority(host)
            request.set_path_with_query(target)
            self.future = outgoing_handler.handle(request, options)
        except Err as e:
            self.close()
            request = options = None  # The traceback must not keep resources, because a snapshot cannot.
            if not isinstance(e.value, types.ErrorCode_ConnectionLimitReached) or not reclaim_places():
                raise self.error(e.value) from None
            self.send(method, tls, host, target, headers, connect_timeout)

    def write(self, data: bytes) -> wasi.Operation[None]:
        with contextlib.suppress(Err):  # The request has failed or was answered early, which response reports.
            yield from wasi.write(self.stream, data)

    def response(self) -> wasi.Operation[None]:
        if self.upload:
            self.stream = None
            types.OutgoingBody.finish(self.upload, None)
        while not (result := self.future.get()):
            yield self.future.subscribe()
        if isinstance(result.value, Err):
            raise self.error(result.value.value)
        response = result.value.value
        self.status, self.body = response.status(), (ResponseBody if wasi.resident else wasi.Body)(response)
        self.headers = [(name, value.decode('latin-1')) for name, value in response.headers().entries()]

    def close(self) -> None:
        """Cancels the request if it is still in progress."""
        self.body.close()
        self.stream = self.upload = self.future = None

    def error(self, code: object) -> OSError:
        name = type(code).__name__.removeprefix('ErrorCode_') if code else 'InvalidRequest'
        return request_error(name, getattr(code, 'value', None), self.method, self.origin, was_sent=bool(self.future))


def request_error(name: str, detail: object, method: str, origin: str, was_sent: bool) -> OSError:
    """Converts a wasi:http error code. The message omits the path and the query, which may contain secrets."""
    words = ''.join(' ' + c.lower() if c.isupper() else c for c in name).strip()
    message = f'{method} {origin}: {detail if isinstance(detail, str) else words}'
    if name.startswith('Tls') and (ssl := sys.modules.get('ssl')):
        kind: type[OSError] = ssl.SSLCertVerificationError if name == 'TlsCertificateError' else ssl.SSLError
        return kind(ssl.SSL_ERROR_SSL, message)
    match name:
        case 'HttpRequestDenied':
            return ConnectError(f'{message}: check that outbound in perigee.toml lists "{origin}"')
        case 'ConnectionRefused':
            return Refused(errno.ECONNREFUSED, message)
        case 'ConnectionTimeout':
            return ConnectTimeout(message)
        case 'DnsError':
            return UnknownHost(message)
        case 'ConnectionTerminated':
            return ConnectionResetError(errno.ECONNRESET, message)
    return TimeoutError(message) if name.endswith('Timeout') else ConnectionError(message) if was_sent else ConnectError(message)


EXCHANGE_CALL = transport.frame('http.exchange')


def exchange(method: str, service: str, target: str, headers: dict[str, str], body: bytes) -> tuple[int, dict[str, str], bytes] | None:
    """Calls a service of the node with one host operation, and returns the status, the headers by lower-case name, and the body.

    The result is None if nothing was sent, because the request needs a Call, or because only a Call can explain its failure.
    """
    lines = [method, service, target]
    for name, value in headers.items():
        lines.append(name + ':' + value.strip(' \t'))
    head = '\n'.join(lines)
    is_plain = head.isascii() and head.count('\n') < len(lines)
    if not host.has_exchange or not is_plain or len(body) > wasi.CHUNK:
        return None

    pack = host.HEADER.pack
    reply = imports.host.exchange(b''.join((
        EXCHANGE_CALL, pack(len(head) << host.TAG_BITS | host.STRING), head.encode(), pack(len(body) << host.TAG_BITS | host.BYTES), body)))
    tag = reply[0] % (1 << host.TAG_BITS)
    if tag == host.NULL:
        return None
    if tag == host.ERROR:
        raise exchange_error(method, f'http://{service}', **json.loads(reply[host.HEADER.size:]))

    end = reply.index(0, host.HEADER.size)
    lines = reply[host.HEADER.size:end].decode('latin-1').split('\n')
    return int(lines[0]), dict(zip(lines[1::2], lines[2::2])), reply[end + 1:]


def exchange_error(method: str, origin: str, code: str, message: str) -> OSError:
    if code == 'incomplete':
        return ConnectionResetError(f'incomplete body: {message}')
    name = code.title().replace('-', '')
    return request_error(name, message if name == 'InternalError' else None, method, origin, was_sent=True)


@contextlib.contextmanager
def record_network_use() -> Iterator[list[str]]:
    attempts: list[str] = []

    def recording(function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: object, **options: object) -> Any:
            if sys._getframe(1).f_code.co_name != '_has_ipv6':  # urllib3 creates a socket when it is imported.
                attempts.append(function.__name__)
            return function(*args, **options)
        return call

    with contextlib.ExitStack() as restore:
        for owner, name in (socket, 'getaddrinfo'), (socket, 'gethostbyname'), (socket.socket, '__init__'), (Call, '__init__'):
            restore.callback(setattr, owner, name, getattr(owner, name))
            setattr(owner, name, recording(getattr(owner, name)))
        yield attempts


def failed_to_connect(error: BaseException) -> bool:
    ssl = sys.modules.get('ssl')
    return isinstance(error, (ConnectError, ssl.SSLError) if ssl else ConnectError)

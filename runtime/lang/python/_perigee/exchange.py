"""One client request and its response, independent of the interface that the program implements."""
import errno
import sys
import traceback
from collections.abc import Callable, Iterable
from typing import Any

from . import host, missing, scheduler, wasi
from .transport import FINISH, RELEASE, Transport


class Disconnected(BrokenPipeError):
    """The client has left."""

    def __init__(self) -> None:
        super().__init__(errno.EPIPE, 'the client has disconnected')


class Exchange:
    """Without a request from the host, it is a warm-up request for target, whose response is discarded."""
    status = 0  # 0 until the response has begun
    finished = False
    released = False
    sent_body = False  # whether a part of the body has been written
    amend_head: Callable[[int, Iterable[tuple[str, str]]], tuple[int, wasi.Headers]] | None = None  # lets a router change the response

    def __init__(self, request: Any = None, outparam: Any = None, target: str = '/') -> None:
        self.has_client = request is not None
        self.transport = Transport(request, outparam)
        self.body = wasi.Body(request)
        if self.has_client:
            self.method, self.scheme, authority, target, self.headers = self.transport.read_head()
            self.host = authority or 'localhost'
        else:
            self.method, self.scheme, self.host = 'GET', 'https', 'localhost'
            self.headers = [('accept', '*/*'), ('x-forwarded-for', '127.0.0.1')]
            target = target.encode().decode('latin-1')
        self.parse(target)

    def parse(self, target: str) -> None:
        self.last_values = dict(self.headers)
        self.raw_target = target  # one character for each byte that the client sent
        self.target = target if target.isascii() else target.encode('latin-1').decode(errors='replace')
        self.path, _, self.query = self.target.partition('?')

    @property
    def url(self) -> str:
        return f'{self.scheme}://{self.host}{self.target}'

    @property
    def server(self) -> tuple[str, int]:
        name, _, port = self.host.rpartition(':')
        if name and port.isdecimal():
            return name, int(port)
        return self.host, 443 if self.scheme == 'https' else 80

    @property
    def client(self) -> str:
        """The client's IP address. Gateways strip X-Forwarded headers from client requests, so it cannot be forged."""
        return self.header('x-forwarded-for').rpartition(',')[2].strip()

    @property
    def prefix(self) -> str:
        """The path prefix that a route with strip_prefix has removed."""
        return self.header('x-forwarded-prefix').rstrip('/')

    def header(self, name: str) -> str:
        return self.last_values.get(name, '')

    def headers_with_host(self) -> wasi.Headers:
        return [('host', self.host), *(header for header in self.headers if header[0] != 'host')]

    def begin(self, status: int, headers: Iterable[tuple[str, str]], data: bytes = b'', finish: bool = False) -> None:
        """Sends the status and the headers, and optionally the first or the only part of the body."""
        if self.amend_head:
            status, headers = self.amend_head(status, headers)
        if not 200 <= status <= 999:
            raise ValueError(f'invalid response status {status}')
        data = checked_bytes(data)
        self.transport.begin(status, headers)
        self.transport.send(data, FINISH if finish else 0)
        self.status, self.finished, self.sent_body = status, finish, bool(data)

    def write(self, data: bytes) -> None:
        """As with a socket, the first write succeeds even if the client has left, so a plain response never raises."""
        if data := checked_bytes(data):
            if self.sent_body and self.client_gone():
                raise Disconnected
            self.sent_body = True
            self.transport.send(data, 0)

    def client_gone(self) -> bool:
        return self.has_client and bool(host.call('http.gone'))

    def finish(self, release: bool = False) -> None:
        """Completes the response. With release, it also does the work of release_client."""
        self.finished = True
        self.transport.send(b'', FINISH | RELEASE if release and self.prepare_release() else FINISH)

    def respond(self, status: int, headers: Iterable[tuple[str, str]] = (), body: bytes = b'') -> None:
        """Sends a complete response."""
        self.begin(status, [*(h for h in headers if h[0].lower() != 'content-length'), ('content-length', str(len(body)))], body, True)

    def release_client(self) -> None:
        """Delivers a finished response now, so that the client does not wait for background work."""
        if self.prepare_release():
            host.call('http.linger', True)

    def prepare_release(self) -> bool:
        if not self.finished or not self.has_client or self.released:
            return False
        self.released = scheduler.responded = True
        flush_logs()
        return True


def checked_bytes(data: bytes) -> bytes:
    if not isinstance(data, (bytes, bytearray, memoryview)):
        raise TypeError(f'a response body must consist of bytes, not {type(data).__name__}')
    return bytes(data)


Handler = Callable[[Exchange], None]


def flush_logs() -> None:
    sys.stdout.flush()
    sys.stderr.flush()


def log_exception(place: str = '') -> None:
    """Prints the current exception without the runtime's outer frames.

    The host counts a request as failed if a traceback is printed before a response with status 500 is delivered.
    An exception that no response reveals needs a place, and the status counts the resulting heading.
    """
    if place:
        print(f'Uncaught (in {place}):', file=sys.stderr)
    kind, error, trace = sys.exc_info()
    missing.add_note(error)
    while trace and (name := trace.tb_frame.f_code.co_filename).startswith(('<', '/')) and not name.startswith('/app/source/'):
        trace = trace.tb_next
    traceback.print_exception(kind, error, trace)

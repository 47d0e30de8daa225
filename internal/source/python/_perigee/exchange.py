"""One client request and its response, independent of the interface that the program implements."""
import sys
import traceback
from collections.abc import Callable, Iterable
from typing import Any

from componentize_py_types import Ok
from wit_world.imports import types

from . import host, scheduler, wasi

MAX_BLOCKING_WRITE = 4096  # The limit of blocking-write-and-flush in wasi:io.


class Exchange:
    """Without a request from the host, it is a warm-up request for target, whose response is discarded."""
    status = 0  # 0 until the response has begun
    finished = False
    released = False

    def __init__(self, request: Any = None, outparam: Any = None, target: str = '/') -> None:
        self.outparam = outparam
        self.body = wasi.Body(request)
        self.method, self.scheme, self.host = 'GET', 'https', 'localhost'
        self.headers = [('accept', '*/*'), ('x-forwarded-for', '127.0.0.1')]
        if request:
            method = request.method()
            self.method = method.value if isinstance(method, types.Method_Other) else type(method).__name__.removeprefix('Method_').upper()
            self.scheme = 'http' if isinstance(request.scheme(), types.Scheme_Http) else 'https'
            self.host = request.authority() or 'localhost'
            self.headers = [(name.lower(), value.decode('latin-1')) for name, value in request.headers().entries()]
            target = request.path_with_query() or '/'
        self.target = target
        self.path, _, self.query = target.partition('?')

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
        return dict(self.headers).get(name, '')

    def headers_with_host(self) -> wasi.Headers:
        return [('host', self.host), *(header for header in self.headers if header[0] != 'host')]

    def begin(self, status: int, headers: Iterable[tuple[str, str]]) -> None:
        if not 200 <= status <= 999:
            raise ValueError(f'invalid response status {status}')
        response = types.OutgoingResponse(wasi.to_fields(headers))
        if status != 200:
            response.set_status_code(int(status))
        self.response_body = response.body()
        self.stream = self.response_body.write()
        self.status = status
        if self.outparam:
            types.ResponseOutparam.set(self.outparam, Ok(response))

    def write(self, data: bytes) -> None:
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise TypeError(f'a response body must consist of bytes, not {type(data).__name__}')
        if not data or not self.outparam:
            return
        if len(data) <= MAX_BLOCKING_WRITE:
            self.stream.blocking_write_and_flush(bytes(data))
        else:
            wasi.block(wasi.write(self.stream, data))

    def finish(self) -> None:
        self.stream, self.finished = None, True
        types.OutgoingBody.finish(self.response_body, None)

    def respond(self, status: int, headers: Iterable[tuple[str, str]] = (), body: bytes = b'') -> None:
        """Sends a complete response."""
        self.begin(status, [*(h for h in headers if h[0].lower() != 'content-length'), ('content-length', str(len(body)))])
        self.write(body)
        self.finish()

    def release_client(self) -> None:
        """Delivers a finished response now, so that the client does not wait for background work."""
        if self.finished and self.outparam and host.available and not self.released:
            self.released = scheduler.responded = True
            flush_logs()
            host.call('http.linger', True)


Handler = Callable[[Exchange], None]


def flush_logs() -> None:
    sys.stdout.flush()
    sys.stderr.flush()


def log_exception() -> None:
    """Prints the current exception without the runtime's outer frames.

    The host counts a request as failed if a traceback is printed before a response with status 500 is delivered.
    """
    kind, error, trace = sys.exc_info()
    while trace and (name := trace.tb_frame.f_code.co_filename).startswith(('<', '/')) and not name.startswith('/app/source/'):
        trace = trace.tb_next
    traceback.print_exception(kind, error, trace)

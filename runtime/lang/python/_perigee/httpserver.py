"""Serves a subclass of http.server.BaseHTTPRequestHandler, which reads and writes HTTP/1 on a socket."""
import io
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from .exchange import Exchange, Handler

CONNECTION_HEADERS = 'connection', 'keep-alive', 'transfer-encoding', 'expect'


def adapt(handler_class: Callable[..., object]) -> Handler:
    def serve(exchange: Exchange) -> None:
        name, port = exchange.server
        server = SimpleNamespace(server_address=(name, port), server_name=name, server_port=port)
        handler_class(Socket(exchange), (exchange.client, 0), server)

        if not exchange.status:
            raise RuntimeError('the handler sent no response: call send_response and end_headers')
        exchange.finish()
    return serve


class Socket(io.RawIOBase):
    """The part of a socket that socketserver.StreamRequestHandler uses."""

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.pending = b''  # an incomplete head or chunk of the response
        self.is_chunked = False

    def settimeout(self, _: float) -> None:
        """The gateway owns the connection and its timeouts."""

    def setsockopt(self, *_: object) -> None:
        """The gateway owns the connection and its options."""

    def makefile(self, mode: str, _: int = -1) -> Any:
        return io.BytesIO(self.request()) if 'r' in mode else self

    def request(self) -> bytes:
        """Handlers read as many bytes as Content-Length says, so a streamed body has to arrive first."""
        exchange = self.exchange
        body = exchange.body.readall()
        headers = [h for h in exchange.headers_with_host() if h[0] not in (*CONNECTION_HEADERS, 'content-length')]
        if body or exchange.method not in ('GET', 'HEAD'):
            headers.append(('content-length', str(len(body))))

        lines = [f'{exchange.method} {exchange.raw_target} HTTP/1.1', *(f'{name}: {value}' for name, value in headers)]
        return '\r\n'.join(lines).encode('latin-1') + b'\r\n\r\n' + body

    def write(self, data: Any) -> int:
        self.pending += data
        while not self.exchange.status and b'\r\n\r\n' in self.pending:
            head, _, self.pending = self.pending.partition(b'\r\n\r\n')
            self.begin(head.decode('latin-1'))

        if self.is_chunked:
            self.write_chunks()
        elif self.exchange.status:
            body, self.pending = self.pending, b''
            self.exchange.write(body)
        return len(data)

    sendall = write

    def begin(self, head: str) -> None:
        first, *lines = head.split('\r\n')
        status = int(first.split()[1])
        if status < 200:
            return

        headers = [(name.lower(), value.strip()) for name, _, value in (line.partition(':') for line in lines)]
        self.is_chunked = dict(headers).get('transfer-encoding', '').lower() == 'chunked'
        self.exchange.begin(status, [h for h in headers if h[0] not in CONNECTION_HEADERS])

    def write_chunks(self) -> None:
        while b'\r\n' in self.pending:
            line, _, rest = self.pending.partition(b'\r\n')
            size = int(line.partition(b';')[0], 16)
            if not size or len(rest) < size + 2:
                return
            self.pending = rest[size + 2:]
            self.exchange.write(rest[:size])

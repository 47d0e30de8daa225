"""http.client and urllib.request. The engine imported them without ssl, so their HTTPS classes are defined here."""
import http.client
import io
import socket
import sys
import urllib.error
import urllib.request
from typing import Any

from .. import hooks, outbound, wasi
from . import wire
from .route import Route, for_context, socket_attempt

connect_socket = http.client.HTTPConnection.connect
do_open = urllib.request.AbstractHTTPHandler.do_open


def install() -> None:
    hooks.replace(http.client.HTTPConnection, connect=connect)
    hooks.replace(http.client.HTTPResponse, fp=None)  # Its finalizer reads fp even if makefile has failed.
    hooks.replace(http.client, HTTPSConnection=HTTPSConnection)
    hooks.replace(urllib.request.AbstractHTTPHandler, do_open=open_url)
    hooks.replace(urllib.request, HTTPSHandler=HTTPSHandler)
    vars(http.client)['__all__'].append('HTTPSConnection')
    vars(urllib.request)['__all__'].append('HTTPSHandler')


class HostSocket:
    """Collects one request, and sends it when the library asks for the response."""

    def __init__(self, host: str, port: int, timeout: object, tls: bool = False) -> None:
        self.address, self.tls, self.sent = (host, port), tls, bytearray()
        self.settimeout(timeout)
        self.connect_timeout = self.timeout

    def settimeout(self, timeout: object) -> None:
        # Libraries have their own sentinel objects for the default.
        self.timeout: float | None = timeout if timeout is None or isinstance(timeout, (int, float)) else socket.getdefaulttimeout()

    def gettimeout(self) -> float | None:
        return self.timeout

    def sendall(self, data: bytes) -> None:
        self.sent += data

    def makefile(self, *args: object, **options: object) -> io.BufferedReader:
        data, self.sent = bytes(self.sent), bytearray()
        request, authority = wire.Request(data), outbound.authority(*self.address, self.tls)
        if request.target.startswith('/') and outbound.is_host_header(request.fields.get('host', authority), *self.address, self.tls):
            return io.BufferedReader(Reader(self, wire.Response(request, self.tls, authority, self.connect_timeout)), 8192)
        with socket_attempt(Route.SOCKET, *self.address):
            sock = socket.create_connection(self.address, self.connect_timeout)
        with default_context().wrap_socket(sock, server_hostname=self.address[0]) if self.tls else sock as sock:
            sock.settimeout(self.timeout)
            sock.sendall(data)
            return sock.makefile('rb')

    def fileno(self) -> int:
        return -1

    def close(self, *args: object) -> None:
        """Does nothing, because the host owns the connection."""

    shutdown = setsockopt = close


class Reader(io.RawIOBase):
    def __init__(self, sock: HostSocket, response: wire.Response) -> None:
        self._sock = sock  # botocore changes the timeout through this attribute of socket.SocketIO.
        self.response, self.rest = response, memoryview(b'')

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            self.rest = self.rest or memoryview(wasi.block(self.response.next_chunk(), self._sock.timeout))
        except ConnectionResetError as e:
            raise (http.client.IncompleteRead(b'') if self.response.call.status else http.client.RemoteDisconnected(str(e))) from e
        size = min(len(buffer), len(self.rest))
        buffer[:size], self.rest = self.rest[:size], self.rest[size:]
        return size

    def close(self) -> None:
        self.response.call.close()
        super().close()


def default_context() -> Any:
    import ssl
    return ssl._create_default_https_context()


def connect(self: Any) -> None:
    if self._tunnel_host or self.source_address or self.default_port == http.client.HTTPS_PORT:
        connect_socket(self)
    else:
        self.sock = HostSocket(self.host, self.port, self.timeout)


class HTTPSConnection(http.client.HTTPConnection):
    default_port = http.client.HTTPS_PORT
    source_address: tuple[str, int] | None
    _tunnel_host: str | None

    def __init__(self, host: str, port: int | None = None, *, context: Any = None, **options: Any) -> None:
        super().__init__(host, port, **options)
        # Only a program that has imported ssl can have changed the default.
        self._context = context or (default_context() if 'ssl' in sys.modules else None)

    def connect(self) -> None:
        if route := Route.SOCKET if self._tunnel_host or self.source_address else for_context(self._context):
            with socket_attempt(route, self.host, self.port):
                connect_socket(self)
                self.sock = (self._context or default_context()).wrap_socket(self.sock, server_hostname=self._tunnel_host or self.host)
                return
        self.sock = HostSocket(self.host, self.port, self.timeout, tls=True)


class HTTPSHandler(urllib.request.AbstractHTTPHandler):
    def __init__(self, debuglevel: int | None = None, context: Any = None, check_hostname: bool | None = None) -> None:
        super().__init__(debuglevel)
        if check_hostname is not None:
            context = context or default_context()
            context.check_hostname = check_hostname
        self._context = context

    def https_open(self, request: urllib.request.Request) -> http.client.HTTPResponse:
        return self.do_open(http.client.HTTPSConnection, request, context=self._context)

    https_request = urllib.request.AbstractHTTPHandler.do_request_


def open_url(*args: Any, **options: Any) -> http.client.HTTPResponse:
    """Wraps connection failures in URLError. They surface later than urllib expects them."""
    try:
        return do_open(*args, **options)
    except OSError as e:
        if outbound.failed_to_connect(e):
            raise urllib.error.URLError(e) from None
        raise

"""The aiohttp client."""
import asyncio
import contextlib
from typing import Any

from .. import eventloop, outbound
from . import wire
from .route import Route, for_context, socket_attempt


def patch(module: Any) -> None:
    on_socket = module.TCPConnector._create_connection

    async def create_connection(connector: Any, request: Any, traces: object, timeout: Any) -> Any:
        if route := route_of(connector, request):
            with socket_attempt(route, request.url.raw_host, request.url.port):
                return await on_socket(connector, request, traces, timeout)
        protocol = connector._factory()
        protocol.connection_made(Transport(module, protocol, request, timeout.sock_connect or timeout.connect))
        return protocol

    module.TCPConnector._create_connection = create_connection


def route_of(connector: Any, request: Any) -> Route:
    if (request.proxy or request.server_hostname or connector._get_fingerprint(request) or 'upgrade' in request.headers or 'expect' in request.headers
            or not outbound.is_host_header(request.headers['host'], request.url.raw_host, request.url.port, request.is_ssl())):
        return Route.SOCKET
    return for_context(connector._get_ssl_context(request))


class Transport(asyncio.Transport):
    """Collects one request, sends it through the host, and feeds the response to the protocol."""
    task: asyncio.Task[None] | None = None
    closing = False

    def __init__(self, module: Any, protocol: Any, request: Any, connect_timeout: float | None) -> None:
        super().__init__()
        self.module, self.protocol, self.request, self.connect_timeout = module, protocol, request, connect_timeout
        self.loop, self.sent = asyncio.get_running_loop(), bytearray()
        self.written, self.reading = asyncio.Event(), asyncio.Event()
        self.reading.set()

    def write(self, data: Any) -> None:
        self.sent += data
        self.written.set()
        self.task = self.task or self.loop.create_task(self.transfer())

    async def transfer(self) -> None:
        while (request := wire.Request(bytes(self.sent))).content() is None:
            self.written.clear()
            await self.written.wait()
        try:
            response = wire.Response(request, self.request.is_ssl(), request.fields['host'], self.connect_timeout)
            with contextlib.closing(response.call):
                while await self.reading.wait() and (chunk := await eventloop.complete(response.next_chunk())):
                    self.protocol.data_received(chunk)
        except outbound.ConnectTimeout as e:
            self.protocol.set_exception(self.module.ServerTimeoutError(str(e)))
        except OSError as e:
            if outbound.failed_to_connect(e):
                e.strerror = e.strerror or str(e)
                kind = {'SSLCertVerificationError': 'Certificate', 'SSLError': 'SSL'}.get(type(e).__name__, '')
                self.protocol.set_exception(getattr(self.module, f'ClientConnector{kind}Error')(self.request.connection_key, e))
        finally:
            self.close()  # The protocol reports an incomplete response itself.

    def pause_reading(self) -> None:
        self.reading.clear()

    def resume_reading(self) -> None:
        self.reading.set()

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self.closing

    def close(self) -> None:
        if not self.closing:
            self.closing = True
            self.loop.call_soon(self.protocol.connection_lost, None)
            if self.task:
                self.task.cancel()

    abort = close

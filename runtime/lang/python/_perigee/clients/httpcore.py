"""httpcore, on which httpx and the SDKs that use it are built. Bodies are streamed in both directions."""
import asyncio  # noqa: F401 (Importing asyncio loads eventloop, so it must come first.)
import contextlib
import http.client
from collections.abc import AsyncIterator, Iterator
from typing import Any

from .. import eventloop, outbound, wasi
from .route import Route, for_context, socket_attempt


def patch(module: Any) -> None:
    on_socket, on_async_socket = module.ConnectionPool.handle_request, module.AsyncConnectionPool.handle_async_request

    def handle_request(pool: Any, request: Any) -> Any:
        transfer = Transfer(module, request)
        if route := transfer.route(pool):
            with socket_attempt(route, transfer.host, transfer.port, module.ConnectError):
                return on_socket(pool, request)
        return transfer.send()

    async def handle_async_request(pool: Any, request: Any) -> Any:
        transfer = Transfer(module, request)
        if route := transfer.route(pool):
            with socket_attempt(route, transfer.host, transfer.port, module.ConnectError):
                return await on_async_socket(pool, request)
        return await transfer.send_async()

    module.ConnectionPool.handle_request = handle_request
    module.AsyncConnectionPool.handle_async_request = handle_async_request


class Transfer:
    """One request. It is also the stream of the response body."""
    call: outbound.Call

    def __init__(self, module: Any, request: Any) -> None:
        self.module, self.request = module, request
        self.tls = request.url.scheme == b'https'
        self.host, self.port = request.url.host.decode(), request.url.port or (443 if self.tls else 80)
        self.headers = [(name.lower(), value) for name, value in wasi.decode_headers(request.headers)]
        self.fields = dict(self.headers)

    def route(self, pool: Any) -> Route:
        if (self.request.url.scheme not in (b'http', b'https') or self.request.extensions.get('sni_hostname') or 'upgrade' in self.fields
                or any(getattr(pool, name, None) for name in ('_proxy', '_proxy_url', '_uds', '_local_address'))
                or not outbound.is_host_header(self.fields.get('host', ''), self.host, self.port, self.tls)):
            return Route.SOCKET
        return for_context(pool._ssl_context) if self.tls else Route.HOST

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[float | None]:
        """Provides the timeout for connect, write or read, and converts errors to those of httpcore."""
        try:
            yield self.request.extensions.get('timeout', {}).get(name)
        except BaseException as e:
            if name != 'connect':
                self.close()
            if not isinstance(e, OSError):
                raise
            kind = 'Connect' if outbound.failed_to_connect(e) else name.title()
            if kind == 'Read' and isinstance(e, ConnectionResetError):
                kind = 'RemoteProtocol'
            raise getattr(self.module, kind + ('Timeout' if isinstance(e, TimeoutError) else 'Error'))(str(e)) from e

    def begin(self) -> None:
        with self.phase('connect') as timeout:
            self.call = outbound.Call(self.request.method.decode(), self.tls, self.fields['host'], self.request.url.target.decode(), self.headers, timeout)

    def send(self) -> Any:
        self.begin()
        with self.phase('write') as timeout:
            for chunk in self.request.stream:
                wasi.block(self.call.write(chunk), timeout)
        with self.phase('read') as timeout:
            wasi.block(self.call.response(), timeout)
        return self.response()

    async def send_async(self) -> Any:
        self.begin()
        with self.phase('write') as timeout:
            async for chunk in self.request.stream:
                await eventloop.complete(self.call.write(chunk), timeout)
        with self.phase('read') as timeout:
            await eventloop.complete(self.call.response(), timeout)
        return self.response()

    def response(self) -> Any:
        extensions = {'http_version': b'HTTP/1.1', 'reason_phrase': http.client.responses.get(self.call.status, '').encode()}
        return self.module.Response(self.call.status, headers=wasi.encode_headers(self.call.headers), content=self, extensions=extensions)

    def __iter__(self) -> Iterator[bytes]:
        with self.phase('read') as timeout:
            while chunk := wasi.block(self.call.body.next_chunk(), timeout):
                yield chunk

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with self.phase('read') as timeout:
            while chunk := await eventloop.complete(self.call.body.next_chunk(), timeout):
                yield chunk

    def close(self) -> None:
        self.call.close()

    async def aclose(self) -> None:
        self.close()

"""An ASGI 3 server with the HTTP and lifespan protocols. Where the specification leaves a choice, it behaves like uvicorn.

WebSockets and concurrent requests are in resident.py.
"""
import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any
from urllib.parse import unquote

from . import background, eventloop, host, outbound, resident, wasi
from .exchange import Disconnected, Exchange

Message = dict[str, Any]
App = Callable[..., Any]

# uvicorn reports 2.3, with which Starlette cancels a stream when its client leaves. With 2.4, it waits for a send to fail.
SPEC_VERSION = '2.3'


class Server:
    """Runs the lifespan once, before the snapshot.

    There is no network at that time, and a snapshot cannot hold connections. A lifespan that tries to use the network
    therefore runs around each request instead, or before the first request of a shared instance.
    """

    def __init__(self, app: App) -> None:
        self.app, self.runner = app, background.Runner()
        resident.declare()
        lifespan = Lifespan(app)
        with outbound.record_network_use() as attempts:
            try:
                self.runner.run(lifespan.startup())
                self.runner.report_timers()
                if attempts:
                    self.runner.run(lifespan.shutdown())
            except Exception:
                if not attempts:
                    raise
        self.shared = None if attempts else lifespan
        if attempts:
            self.runner.cancel_tasks()
            host.call('start.deferred')

    def serve(self, exchange: Exchange) -> None:
        if host.shared and not self.shared and exchange.has_client:
            lifespan = Lifespan(self.app)
            self.runner.run(lifespan.startup())
            self.shared = lifespan
        if self.shared:
            self.runner.serve(exchange, self.handle(exchange, self.shared.state))
        elif exchange.has_client:  # A warm-up request has no network either.
            lifespan = Lifespan(self.app)
            self.runner.run(lifespan.startup())
            try:
                self.runner.serve(exchange, self.handle(exchange, lifespan.state))
            finally:
                self.runner.run(lifespan.shutdown())

    def handle(self, exchange: Exchange, state: Message) -> Coroutine[Any, Any, None]:
        if resident.is_start(exchange):
            return resident.serve(self.app, lambda head: scope_of(head, state))
        return Connection(exchange).run(self.app, state)


def scope_of(x: Exchange, state: Message) -> Message:
    prefix, client = x.prefix, x.client
    raw_path, _, query = (prefix + x.raw_target).encode('latin-1').partition(b'?')
    return {
        'type': 'http', 'asgi': {'version': '3.0', 'spec_version': SPEC_VERSION}, 'http_version': '1.1', 'method': x.method, 'scheme': x.scheme,
        'root_path': unquote(prefix), 'path': unquote(prefix + x.path), 'raw_path': raw_path,
        'query_string': query, 'headers': wasi.encode_headers(x.headers_with_host()),
        'client': (client, 0) if client else None, 'server': x.server, 'state': state.copy(),
    }


class Lifespan:
    def __init__(self, app: App) -> None:
        self.app = app
        self.state: Message = {}
        self.events: asyncio.Queue[Message] = asyncio.Queue()
        self.replies: asyncio.Queue[Message] = asyncio.Queue()

    async def run(self) -> None:
        scope = {'type': 'lifespan', 'asgi': {'version': '3.0', 'spec_version': '2.0'}, 'state': self.state}
        with contextlib.suppress(Exception):  # By the specification, an exception means that the app has no lifespan.
            await self.app(scope, self.events.get, self.replies.put)

    async def startup(self) -> None:
        self.task = asyncio.create_task(self.run())
        self.task.add_done_callback(lambda _: self.replies.put_nowait({'type': 'ended'}))
        await self.notify('startup')

    async def shutdown(self) -> None:
        if not self.task.done():
            await self.notify('shutdown')

    async def notify(self, phase: str) -> None:
        self.events.put_nowait({'type': f'lifespan.{phase}'})
        reply = await self.replies.get()
        if reply['type'].endswith('.failed'):
            raise RuntimeError(f'lifespan {phase} failed: {reply.get("message", "")}')


class Connection:
    """The scope, receive and send of one request."""

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.more_body = True
        self.reading = False  # whether the host may be waiting for more of the request body
        self.knows_disconnect = False  # whether the app has been told that the client has left
        self.closed = asyncio.Event()

    async def run(self, app: App, state: Message) -> None:
        x = self.exchange
        await app(scope_of(x, state), self.receive, self.send)
        if not x.finished and not x.client_gone():
            raise RuntimeError('the ASGI application returned without completing its response')

    async def receive(self) -> Message:
        # Starlette polls for a disconnect with a task that is already canceled, so this path must not suspend.
        if not self.closed.is_set() and self.exchange.client_gone():
            self.closed.set()
        if self.more_body and not self.closed.is_set():
            self.reading = True
            try:
                body = await eventloop.complete(self.exchange.body.next_chunk())
                self.more_body, self.reading = bool(body), False
                return {'type': 'http.request', 'body': body, 'more_body': self.more_body}
            except ConnectionError:
                self.closed.set()
        await self.wait_until_closed()
        self.knows_disconnect = not self.exchange.finished and self.exchange.client_gone()
        return {'type': 'http.disconnect'}

    async def wait_until_closed(self) -> None:
        if self.closed.is_set() or not self.exchange.has_client:
            await self.closed.wait()
            return
        loop: Any = asyncio.get_running_loop()
        pollable = host.subscribe('http.watch')
        gone = loop.selector.waiters[pollable] = loop.create_future()
        gone.add_done_callback(lambda _: self.closed.set())
        try:
            await self.closed.wait()
        finally:
            loop.selector.waiters.pop(pollable, None)

    async def send(self, message: Message) -> None:
        x = self.exchange
        if self.knows_disconnect:
            raise Disconnected
        if message['type'] == 'http.response.start' and not x.status:
            x.begin(message['status'], wasi.decode_headers(message.get('headers', ())))
        elif message['type'] == 'http.response.body' and x.status and not x.finished:
            x.write(message.get('body', b''))
            if not message.get('more_body'):
                x.finish()
                self.closed.set()
                # Starlette raises an exception after it has sent the 500, and the host must see the traceback first.
                if x.status != 500 and not self.reading:
                    x.release_client()
        else:
            raise RuntimeError(f'unexpected ASGI message {message["type"]!r}')

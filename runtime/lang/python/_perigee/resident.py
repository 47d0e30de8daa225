"""Serves an ASGI application in a resident instance, which takes concurrent requests and WebSockets from its mailbox.

The host starts one for each WebSocket, or one for all requests with isolation = "single" (package mailbox).
"""
import asyncio
import collections
import gc
import itertools
from collections.abc import Callable, Iterable
from typing import Any

from . import eventloop, events, host, wasi
from .exchange import Disconnected, Exchange, checked_bytes, flush_logs, log_exception

Message = dict[str, Any]

REQUEST, TEXT, BYTES, CLOSE, OPEN, WRITABLE, ERROR, STOP = range(1, 9)  # the kinds of events
KINDS = 16
CLOSED, SENT, FULL = range(3)  # the results of the operations that write
NORMAL, ABNORMAL = 1000, 1006  # close codes
EVENTS_PER_MEMORY_CHECK = 8  # Each request has a check too.


def declare() -> None:
    """Tells the host that the program can be resident."""
    host.call('start.resident')


def is_start(exchange: Exchange) -> bool:
    """Reports whether a request is the one with which the host starts a resident instance."""
    try:
        return exchange.method == 'OPTIONS' and exchange.has_client and bool(host.call('mailbox.resident'))
    except host.HostError:
        return False


async def serve(app: Callable[..., Any], scope_of: Callable[[Exchange], Message]) -> None:
    """Takes events until the host says that no connection is left."""
    wasi.resident = True
    connections: dict[int, Connection] = {}
    tasks: set[asyncio.Task[None]] = set()

    async def run(connection: Connection, scope: Message) -> None:
        event = events.Event()
        events.current.set(event)
        try:
            await connection.run(app, scope)
        finally:
            del connections[connection.handle]
            event.end()
            flush_logs()

    for count in itertools.count():
        flush_logs()
        await eventloop.complete(next_event())
        handle, kind = divmod(host.call('mailbox.next'), KINDS)
        if kind == STOP:
            break
        if kind == REQUEST or count % EVENTS_PER_MEMORY_CHECK == 0:
            collect_if_crowded()
        data = host.call('mailbox.data')
        if kind == REQUEST:
            head = Head(data)
            connections[handle] = connection = (WebSocket if head.is_upgrade else Request)(handle, head)
            tasks.add(task := asyncio.create_task(run(connection, scope_of(head))))
            task.add_done_callback(tasks.discard)
        elif handle in connections:
            connections[handle].deliver(kind, data)
    if tasks:
        await asyncio.wait(tasks)


def collect_if_crowded() -> None:
    """Frees reference cycles before they fill the memory. Python counts their objects, but not their bytes."""
    try:
        if host.call('instance.crowded'):
            gc.collect()
    except host.HostError:
        pass  # The node does not have the operation.


def next_event() -> wasi.Operation[None]:
    yield host.subscribe('mailbox.wait')


class Head(Exchange):
    """The request line and the headers of a request from the mailbox."""

    def __init__(self, data: bytes) -> None:
        lines = data.decode('latin-1').split('\n')
        self.method, self.scheme, self.host, target, _, _, length = lines[:7]
        self.headers, self.has_body = list(zip(lines[7::2], lines[8::2])), length != '0'
        self.parse(target)
        self.is_upgrade = self.header('upgrade') == 'websocket'


class Connection:
    """What HTTP and WebSocket connections have in common."""

    def __init__(self, handle: int, head: Head) -> None:
        self.handle, self.head = handle, head
        self.inbox: collections.deque[tuple[int, Any]] = collections.deque()
        self.changed = asyncio.Event()
        self.asked = self.full = False
        self.close_status: str | None = None  # the code and the reason, once the host has closed the connection
        self.response: tuple[int, bytes] | None = None  # the status and the headers, until they are sent
        self.responded = self.finished = False
        self.status = 0

    async def run(self, app: Callable[..., Any], scope: Message) -> None:
        try:
            await app(scope, self.receive, self.send)
            self.check_complete()
        except Exception as e:
            if not isinstance(e, Disconnected) and not isinstance(e.__context__, Disconnected):  # Starlette translates it.
                log_exception(self.place_of_exception())
                flush_logs()
        finally:
            if not self.responded:
                host.call('request.respond', self.handle, 500, b'', b'', True)
            else:
                # This does nothing to a complete response or a closed socket. Like uvicorn, it sends no close frame.
                host.call('stream.close', self.handle, ABNORMAL, 'the application has failed')

    def place_of_exception(self) -> str:
        """Returns '' if the response reveals the exception."""
        return 'background work' if self.finished and self.status != 500 else ''

    def check_complete(self) -> None:
        if not self.finished and self.close_status is None:
            raise RuntimeError('the ASGI application returned without completing its response')

    async def receive(self) -> Message:
        raise NotImplementedError

    async def send(self, message: Message) -> None:
        raise NotImplementedError

    def deliver(self, kind: int, data: Any) -> None:
        if kind == CLOSE:
            self.close_status = data
        elif kind == WRITABLE:
            self.full = False
        else:
            self.asked = False
            self.inbox.append((kind, data))
        self.changed.set()

    async def until(self, condition: Callable[[], object]) -> None:
        """Waits until the condition holds or the connection is closed. It does not suspend if either is the case."""
        while not condition() and self.close_status is None:
            self.changed.clear()
            await self.changed.wait()

    async def read(self) -> tuple[int, Any]:
        """Returns the next message or chunk of the body."""
        while not self.inbox and self.close_status is None and not self.finished:
            if not self.asked:
                self.asked = True
                host.call('stream.read', self.handle)
            await self.until(lambda: self.inbox or self.finished or not self.asked)
        return self.inbox.popleft() if self.inbox else (CLOSE, None)

    async def write(self, op: str, *args: object) -> None:
        result = host.call(op, self.handle, *args)
        self.full = self.full or result == FULL
        await self.until(lambda: not self.full)
        if result == CLOSED:
            await self.until(lambda: False)  # The close event follows.

    async def send_http(self, kind: str, message: Message) -> None:
        if kind == 'http.response.start' and not self.response and not self.responded:
            self.status = int(message['status'])
            self.response = self.status, header_lines(message.get('headers', ()))
        elif kind == 'http.response.body' and (self.response or self.responded) and not self.finished:
            body, last = checked_bytes(message.get('body', b'')), not message.get('more_body')
            for at in range(0, max(len(body), 1), wasi.CHUNK):
                self.finished = last and at + wasi.CHUNK >= len(body)
                response, self.response, self.responded = self.response, None, True
                await self.write('request.respond' if response else 'stream.write', *response or (), body[at:at + wasi.CHUNK], self.finished)
            self.changed.set()
        else:
            raise RuntimeError(f'unexpected ASGI message {message["type"]!r}')


def header_lines(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    lines = [bytes(name) + b':' + bytes(value) for name, value in headers]
    if any(b'\n' in line or b'\r' in line for line in lines):
        raise ValueError('invalid character in a header')
    return b'\n'.join(lines)


class Request(Connection):
    more_body = True

    async def receive(self) -> Message:
        if self.more_body and self.close_status is None:
            kind, data = await self.read() if self.head.has_body else (BYTES, b'')
            self.more_body = kind == BYTES and bool(data)
            if kind == BYTES:
                return {'type': 'http.request', 'body': data, 'more_body': self.more_body}
        else:
            await self.until(lambda: self.finished)
        return {'type': 'http.disconnect'}

    async def send(self, message: Message) -> None:
        if self.close_status is not None:
            raise Disconnected
        await self.send_http(message['type'], message)


class WebSocket(Connection):
    connecting = True
    accepted = closing = False

    async def run(self, app: Callable[..., Any], scope: Message) -> None:
        del scope['method']
        offered = ','.join(value for name, value in self.head.headers if name == 'sec-websocket-protocol')
        scope.update(type='websocket', scheme='wss' if self.head.scheme == 'https' else 'ws', extensions={'websocket.http.response': {}},
                     subprotocols=[name.strip() for name in offered.split(',') if name.strip()])
        await super().run(app, scope)

    def place_of_exception(self) -> str:
        # Many handlers end with the exception that tells them that their client has left.
        return 'a WebSocket handler' if self.accepted and self.close_status is None else ''

    def check_complete(self) -> None:
        if not self.accepted and not self.finished and self.close_status is None:
            raise RuntimeError('the ASGI application returned without accepting or closing the WebSocket')

    async def receive(self) -> Message:
        if self.connecting:
            self.connecting = False
            return {'type': 'websocket.connect'}
        await self.until(lambda: self.accepted or self.finished)
        kind, data = await self.read()
        if kind != CLOSE:
            return {'type': 'websocket.receive', 'text' if kind == TEXT else 'bytes': data}
        code, _, reason = (self.close_status or str(ABNORMAL)).partition(' ')
        return {'type': 'websocket.disconnect', 'code': int(code), 'reason': reason}

    async def send(self, message: Message) -> None:
        kind = message['type']
        if self.close_status is not None and not self.closing:
            raise Disconnected
        if self.accepted and not self.closing and kind == 'websocket.send':
            text = message.get('text')
            await self.write('websocket.send', checked_bytes(message['bytes']) if text is None else text, text is not None)
        elif self.accepted and not self.closing and kind == 'websocket.close':
            self.closing = True
            host.call('stream.close', self.handle, int(message.get('code') or NORMAL), message.get('reason') or '')
        elif not self.responded and not self.response and kind == 'websocket.accept':
            headers = list(message.get('headers') or ())
            if protocol := message.get('subprotocol'):
                headers.append((b'sec-websocket-protocol', protocol.encode()))
            host.call('request.respond', self.handle, 101, header_lines(headers), b'', False)
            self.accepted = self.responded = True
            self.changed.set()
        elif not self.responded and not self.response and kind == 'websocket.close':
            await self.send_http('http.response.start', {'status': 403})
            await self.send_http('http.response.body', {})
        elif not self.accepted:
            await self.send_http(kind.removeprefix('websocket.'), message)
        else:
            raise RuntimeError(f'unexpected ASGI message {kind!r}')

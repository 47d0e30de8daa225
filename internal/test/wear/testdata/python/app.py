"""A request for /OPERATION/ID runs the operation."""

import os
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.request import urlopen

from perigee import Bucket

type Message = dict[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]


def run(operation: str, key: str) -> None:
    events = f'{os.environ["ORIGIN"]}/events/{key}'
    match operation:
        case '' | 'request':
            pass
        case 'log':
            print(key)
        case 'fetch':
            urlopen(events).read()
        case 'unread':
            urlopen(events)
        case 'partly':
            urlopen(events).read(1)
        case 'keys':
            Bucket('kv').put(key, key)
            Bucket('kv').delete(key)
        case _:
            raise ValueError(operation)


async def echo(receive: Receive, send: Send) -> None:
    await receive()
    await send({'type': 'websocket.accept'})
    while (message := await receive())['type'] == 'websocket.receive':
        await send({'type': 'websocket.send', 'text': message['text']})


async def app(scope: Message, receive: Receive, send: Send) -> None:
    if scope['type'] == 'websocket':
        await echo(receive, send)
    elif scope['type'] == 'http':
        operation, _, key = scope['path'][1:].partition('/')
        run(operation, key)
        await send({'type': 'http.response.start', 'status': 200, 'headers': []})
        await send({'type': 'http.response.body', 'body': b'ok'})

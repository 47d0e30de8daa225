"""Serves def handler(request)."""
import inspect
from collections.abc import Callable
from typing import Any

from perigee import Request, Response

from .exchange import Exchange, Handler


def adapt(handler: Callable[[Request], Any]) -> Handler:
    if not inspect.iscoroutinefunction(handler):
        return lambda exchange: send(exchange, handler(Request(exchange)))
    from . import background

    async def serve(exchange: Exchange) -> None:
        send(exchange, await handler(Request(exchange)))
    runner = background.Runner()
    return lambda exchange: runner.serve(exchange, serve(exchange))


def send(exchange: Exchange, response: Any) -> None:
    if not isinstance(response, Response):
        response = Response(*response) if isinstance(response, tuple) else Response(response)
    content_type, parts = response.parts()
    headers = [(name.lower(), str(value)) for name, value in response.headers.items()]
    if content_type and 'content-type' not in dict(headers):
        headers.append(('content-type', content_type))
    if isinstance(parts, list):
        exchange.respond(response.status, headers, b''.join(parts))
        return
    first = next(parts, b'')  # A failure here can still become a response with status 500.
    exchange.begin(response.status, headers)
    exchange.write(first)
    for part in parts:
        exchange.write(part)
    exchange.finish()

"""The argument and the result of def handler(request)."""
import email.message
import functools
import io
import json
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping
from typing import Any


class Request:
    """An HTTP request. Header names are case-insensitive."""

    def __init__(self, exchange: Any) -> None:
        self.method: str = exchange.method
        self.url: str = exchange.url
        self.path = urllib.parse.unquote(exchange.path)
        self.query: dict[str, str] = dict(urllib.parse.parse_qsl(exchange.query, keep_blank_values=True)) if exchange.query else {}
        self.headers = email.message.Message()
        vars(self.headers)['_headers'] = list(exchange.headers)  # Adding them one by one is slow.
        self.stream: io.BufferedReader = io.BufferedReader(exchange.body, 8192)

    @functools.cached_property
    def body(self) -> bytes:
        return self.stream.read()

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body)


class Response:
    """An HTTP response. The body is text, bytes, a JSON value, or an iterator of text or bytes, which is streamed."""

    def __init__(self, body: object = b'', status: int = 200, headers: Mapping[str, object] | None = None) -> None:
        self.body, self.status, self.headers = body, status, dict(headers or {})

    def parts(self) -> tuple[str | None, list[bytes] | Iterator[bytes]]:
        """Returns the default content type and the parts of the body."""
        match self.body:
            case None:
                return None, []
            case str():
                return 'text/plain; charset=utf-8', [self.body.encode()]
            case bytes() | bytearray():
                return 'application/octet-stream', [bytes(self.body)]
            case dict() | list() | int() | float():
                return 'application/json', [json.dumps(self.body).encode() + b'\n']
            case Iterable():
                return 'text/plain; charset=utf-8', (part.encode() if isinstance(part, str) else part for part in self.body)
        raise TypeError(f'handler returned {type(self.body).__name__}: return text, bytes, a dict, a list, or a Response of them')

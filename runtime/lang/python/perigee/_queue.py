"""Queues (docs/write/triggers.md)."""
import base64
import gzip
import json
import uuid
from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol
from urllib.parse import quote, unquote

from ._service import encode, request

BATCH_TYPE = 'application/cloudevents-batch+json'


class Headers(Protocol):
    """The case-insensitive request headers of any web framework."""

    def get(self, name: str, /) -> str | None: ...


class Message(NamedTuple):
    """A delivered message. Its id stays the same when it is retried, and attempt counts from 1."""
    id: str
    body: bytes
    attempt: int

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body)


class Queue:
    """A queue of this function, or of another function that outbound lists as fn:NAME."""

    def __init__(self, name: str, function: str | None = None) -> None:
        self._address = f'{name}.{function}' if function else name

    def send(self, body: object, *, delay: float = 0, id: str | None = None) -> None:
        """Queues text, bytes or a JSON value for delivery after delay seconds. A message with a recent id is dropped."""
        content_type, content = encode(body)
        self._post({'content-type': content_type} | ({'ce-id': quote(id)} if id else {}), content, delay)

    def send_batch(self, bodies: Iterable[object], *, delay: float = 0) -> None:
        """Queues several messages with one write."""
        events = [{'id': str(uuid.uuid4()), 'datacontenttype': content_type, 'data_base64': base64.b64encode(content).decode()}
                  for content_type, content in map(encode, bodies)]
        if events:
            self._post({'content-type': BATCH_TYPE}, json.dumps(events).encode(), delay)

    def _post(self, headers: dict[str, str], body: bytes, delay: float) -> None:
        request('POST', f'{self._address}.queue.internal', f'/?delay={format_delay(delay)}' if delay else '/', headers, body)

    @staticmethod
    def messages(headers: Headers, body: bytes) -> list[Message]:
        """Returns the messages of a delivery. Raises PermissionError if the request is not from a queue."""
        if headers.get('perigee-trigger') != 'queue':
            raise PermissionError('the request is not from a queue')
        if id := headers.get('ce-id'):
            return [Message(unquote(id), decompress(body, headers.get('content-encoding')), int(headers.get('ce-try') or 1))]
        return [Message(event['id'], event_body(event), int(event.get('try', 1))) for event in json.loads(body)]


def format_delay(seconds: float) -> str:
    return f'{round(seconds * 1000)}ms'


def decompress(body: bytes, encoding: str | None) -> bytes:
    if encoding and encoding.lower() not in ('gzip', 'identity'):
        raise ValueError(f'unsupported message encoding {encoding!r}: send it uncompressed or with gzip')
    return gzip.decompress(body) if encoding and encoding.lower() == 'gzip' else body


def event_body(event: dict[str, Any]) -> bytes:
    if 'data' not in event:
        return decompress(base64.b64decode(event.get('data_base64', '')), event.get('contentencoding'))
    data, media_type = event['data'], event.get('datacontenttype', '/json').partition(';')[0].strip().lower()
    return (data if isinstance(data, str) and not media_type.endswith(('/json', '+json')) else json.dumps(data)).encode()

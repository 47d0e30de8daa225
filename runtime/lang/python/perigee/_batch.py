"""Atomic batches of checks, writes and queue messages (docs/data/state.md)."""
import base64
import json
import operator
from typing import TYPE_CHECKING, NamedTuple, Self

from ._queue import Queue, format_delay
from ._service import encode, format_ttl, request

if TYPE_CHECKING:
    from ._state import Bucket


class Result(NamedTuple):
    """The result of one operation: put has etag, add has etag and sum, and send has id."""
    etag: str | None = None
    sum: int | None = None
    id: str | None = None


class Batch:
    """Up to 1,000 operations that are applied together or not at all.

    A with block commits the batch at its end, unless the block raises an exception. The argument bucket selects another
    bucket of the same function.
    """

    def __init__(self, bucket: 'Bucket') -> None:
        self._bucket = bucket
        self._operations: list[dict[str, object]] = []
        self._sent = False
        self.results: list[Result] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None and not self._sent:
            self.commit()

    def check(self, key: str, etag: str | None, *, bucket: 'Bucket | None' = None) -> None:
        """Requires that the key has this ETag before the batch. None requires a missing key, and '*' any value."""
        if etag == '':
            raise ValueError('etag cannot be empty: pass an ETag, or None for a missing key')
        self._append_key('check', key, bucket, None, etag=etag)

    def put(self, key: str, value: object, *, ttl: float | None = None, bucket: 'Bucket | None' = None) -> None:
        """Stores text, bytes or a JSON value, like Bucket.put."""
        self._append_key('put', key, bucket, ttl, **content_fields(value))

    def add(self, key: str, amount: int = 1, *, ttl: float | None = None, bucket: 'Bucket | None' = None) -> None:
        """Adds to a 64-bit integer, like Bucket.add."""
        self._append_key('add', key, bucket, ttl, delta=operator.index(amount))

    def delete(self, key: str, *, bucket: 'Bucket | None' = None) -> None:
        """Removes a key if it exists."""
        self._append_key('delete', key, bucket, None)

    def send(self, queue: Queue, body: object, *, delay: float = 0, id: str | None = None) -> None:
        """Sends a message to one of this function's queues, like Queue.send."""
        operation = {'op': 'send', 'queue': queue._address, **content_fields(body)}
        if id:
            operation['id'] = id
        if delay:
            operation['delay'] = format_delay(delay)
        self._append(operation)

    def commit(self) -> list[Result]:
        """Applies the batch, and returns one result for each operation. Raises ConflictError if a check fails."""
        self._sent = True
        if self._operations:
            # With ensure_ascii, a lone surrogate in a key would not raise an error, and would select another key.
            body = json.dumps({'operations': self._operations}, ensure_ascii=False).encode()
            response = json.loads(request('POST', self._bucket._host, '/?batch', {'content-type': 'application/json'}, body)[1])
            self.results = [Result(r.get('etag'), int(r['value']) if 'value' in r else None, r.get('id')) for r in response['results']]
        return self.results

    def _append_key(self, op: str, key: str, bucket: 'Bucket | None', ttl: float | None, **fields: object) -> None:
        if not key:
            raise ValueError('a key cannot be empty')
        if bucket is not None:
            fields['bucket'] = bucket._name
        if ttl is not None:
            fields['ttl'] = format_ttl(ttl)
        self._append({'op': op, 'key': key, **fields})

    def _append(self, operation: dict[str, object]) -> None:
        if self._sent:
            raise RuntimeError('commit() has already been called: start a new batch')
        self._operations.append(operation)


def content_fields(value: object) -> dict[str, object]:
    """Returns the fields of an operation that hold a value or a message body."""
    content_type, content = encode(value)
    if content_type == 'application/octet-stream':
        return {'base64': base64.b64encode(content).decode(), 'type': content_type}
    return {'value': content.decode(), 'type': content_type}

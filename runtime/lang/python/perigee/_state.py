"""Key-value buckets (docs/data/state.md)."""
import json
import re
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple
from urllib.parse import quote, urlencode

from ._batch import Batch
from ._service import ServiceError, encode, format_ttl, request


class EntryFields(NamedTuple):
    value: bytes
    etag: str
    content_type: str


class Entry(EntryFields):
    """A stored value. Pass its etag as if_match to change it only if nobody else has."""

    # The Unix time at which the key's own TTL ends. It is not a field of the tuple, which programs unpack into three names.
    expires: int | None = None

    @property
    def text(self) -> str:
        return self.value.decode()

    def json(self) -> Any:
        return json.loads(self.value)


class Bucket:
    """The bucket that the manifest declares as [state.NAME]. Failed operations raise ServiceError."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._host = f'{name}.state.internal'

    def get(self, key: str, *, max_stale: int | None = None) -> Entry | None:
        """Returns None for a missing key. With max_stale, a standby that lags by at most that many seconds may answer."""
        try:
            headers, value = request('GET', self._host, path(key), {} if max_stale is None else {'cache-control': f'max-stale={max_stale}'})
        except ServiceError as e:
            if e.status == 404:
                return None
            raise
        content_type = headers.get('content-type', '')
        entry = Entry(value, headers['etag'], content_type.partition('; perigee-')[0])
        if match := re.search(r'; perigee-expires=(\d+)', content_type):
            entry.expires = int(match[1])
        return entry

    def put(self, key: str, value: object, *, ttl: float | None = None, if_match: str | None = None, if_absent: bool = False) -> str:
        """Stores text, bytes or a JSON value and returns its ETag. The value expires after ttl seconds."""
        content_type, body = encode(value)
        query = '' if ttl is None else f'?ttl={format_ttl(ttl)}'
        return request('PUT', self._host, path(key) + query, {'content-type': content_type, **conditions(if_match, if_absent)}, body)[0]['etag']

    def delete(self, key: str, *, if_match: str | None = None) -> None:
        """Removes a key if it exists."""
        request('DELETE', self._host, path(key), conditions(if_match))

    def add(self, key: str, amount: int = 1, *, ttl: float | None = None) -> int:
        """Atomically adds to a 64-bit integer and returns the sum. A missing key counts as 0.

        The key expires after ttl seconds, unless it already has an expiry.
        """
        query = '' if ttl is None else f'&ttl={format_ttl(ttl)}'
        return int(request('POST', self._host, f'{path(key)}?add={amount:d}{query}', {})[1])

    def bookmark(self) -> str:
        """Returns a short text that stands for this request's writes to all buckets of the function."""
        return request('GET', self._host, '/?bookmark', {})[1].decode()

    def use_bookmark(self, bookmark: str | None) -> None:
        """Makes this request's local reads see the writes that a bookmark stands for. An empty bookmark is ignored."""
        if bookmark:
            request('PUT', self._host, '/?bookmark', {}, bookmark.encode(errors='replace'))

    def batch(self) -> Batch:
        """Starts an atomic batch whose operations use this bucket by default."""
        return Batch(self)

    def keys(self, prefix: str = '', *, order: Literal['write', 'key'] = 'write') -> Iterator[str]:
        """Yields the keys in the order of their last write or of their UTF-8 bytes, fetching one page at a time."""
        if order not in ('write', 'key'):
            raise ValueError(f"order must be 'write' or 'key', but is {order!r}")
        query = {'prefix': prefix} | ({'order': 'key'} if order == 'key' else {})
        while True:
            page = json.loads(request('GET', self._host, '/?' + urlencode(query), {})[1])
            yield from (item['key'] for item in page['keys'] or ())
            if not page.get('next'):
                return
            query['from'] = page['next']


def path(key: str) -> str:
    if not key:
        raise ValueError('a key cannot be empty')
    return '/' + quote(key, safe='')


def conditions(if_match: str | None, if_absent: bool = False) -> dict[str, str]:
    if if_match == '':
        raise ValueError('if_match cannot be empty: pass an ETag, or if_absent=True for a new key')
    return ({'if-match': if_match} if if_match else {}) | ({'if-none-match': '*'} if if_absent else {})

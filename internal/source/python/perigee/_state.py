"""Key-value buckets (docs/state.md)."""
import json
import math
import time
from collections.abc import Iterator
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from ._service import ServiceError, encode, request


class Entry(NamedTuple):
    """A stored value. Pass its etag as if_match to change it only if nobody else has."""
    value: bytes
    etag: str
    content_type: str

    @property
    def text(self) -> str:
        return self.value.decode()

    def json(self) -> Any:
        return json.loads(self.value)


class Bucket:
    """The bucket that the manifest declares as [state.NAME]. Failed operations raise ServiceError."""

    def __init__(self, name: str) -> None:
        self._host = f'{name}.state.internal'

    def get(self, key: str, *, max_stale: int | None = None) -> Entry | None:
        """Returns None for a missing key. With max_stale, a standby that lags by at most that many seconds may answer."""
        try:
            headers, value = request('GET', self._host, path(key), {} if max_stale is None else {'cache-control': f'max-stale={max_stale}'})
        except ServiceError as e:
            if e.status == 404:
                return None
            raise
        return Entry(value, headers['etag'], headers.get('content-type', '').partition('; perigee-')[0])

    def put(self, key: str, value: object, *, ttl: float | None = None, if_match: str | None = None, if_absent: bool = False) -> str:
        """Stores text, bytes or a JSON value and returns its ETag. The value expires after ttl seconds."""
        content_type, body = encode(value)
        if ttl is not None:
            if ttl <= 0:
                raise ValueError(f'ttl must be positive, but is {ttl}')
            content_type += f'; perigee-expires={math.ceil(time.time() + ttl)}'
        return request('PUT', self._host, path(key), {'content-type': content_type, **conditions(if_match, if_absent)}, body)[0]['etag']

    def delete(self, key: str, *, if_match: str | None = None) -> None:
        """Removes a key if it exists."""
        request('DELETE', self._host, path(key), conditions(if_match))

    def add(self, key: str, amount: int = 1) -> int:
        """Atomically adds to a 64-bit integer and returns the sum. A missing key counts as 0."""
        return int(request('POST', self._host, f'{path(key)}?add={amount:d}', {})[1])

    def keys(self, prefix: str = '') -> Iterator[str]:
        """Yields the keys in the order of their last write, fetching one page at a time."""
        query = {'prefix': prefix}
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

"""Blob stores (docs/data/blobs.md)."""
import io
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import IO, Any, NamedTuple
from urllib.parse import quote, unquote, urlencode

from _perigee import outbound, wasi

from ._service import ServiceError, refusal, request

Data = str | bytes | bytearray | memoryview | IO[bytes] | Iterable[bytes]

CHUNK = 64 << 10
MAX_KEYS = 1000
# The store checks the limit of 8 KiB, but never sees a request whose headers exceed 48 KiB.
MAX_OPTIONS = 44 << 10
HTTP_FIELDS = {
    'content-type': 'contentType', 'content-language': 'contentLanguage', 'content-disposition': 'contentDisposition',
    'content-encoding': 'contentEncoding', 'cache-control': 'cacheControl',
}


class Blob(NamedTuple):
    """The description of an object. In a listing, headers and metadata are empty."""
    key: str
    size: int
    etag: str  # without quotes
    uploaded: float  # Unix time
    headers: dict[str, str]  # with which the object should be served, by lower-case name
    metadata: dict[str, str]
    checksums: dict[str, str]  # hexadecimal, by algorithm


class BlobPage(NamedTuple):
    """A part of a listing. Pass its cursor to get the next one, unless that is None."""
    blobs: list[Blob]
    prefixes: list[str]
    cursor: str | None


class Part(NamedTuple):
    """A part of a multipart upload."""
    number: int
    etag: str


class SignedURL(NamedTuple):
    """A URL with which anyone can transfer one object without running the function."""
    url: str
    path: str  # the URL without its origin, for the function's own pages
    expires: float  # Unix time


class Download(io.BufferedReader):
    """The data of an object, as a binary file. A download that cannot finish raises ConnectionError."""

    def __init__(self, call: outbound.Call) -> None:
        super().__init__(call.body, CHUNK)
        self._call = call
        self.blob = describe(json.loads(unquote(header(call, 'perigee-blob'))))

    def chunks(self) -> Iterator[bytes]:
        """Yields the rest of the data and closes the download. The result can be the body of a Response."""
        with self:
            yield from iter(lambda: self.read1(CHUNK), b'')

    def close(self) -> None:
        super().close()
        self._call.close()


class BlobStore:
    """The store that the manifest declares as [blob.NAME]. Failed operations raise ServiceError."""

    def __init__(self, name: str) -> None:
        self._host = f'{name}.blob.internal'

    def head(self, key: str) -> Blob | None:
        """Returns None for a missing key."""
        try:
            headers, _ = request('HEAD', self._host, '/?' + urlencode({'key': key}), {})
        except ServiceError as e:
            if e.status == 404:
                return None
            raise
        return describe(json.loads(unquote(headers['perigee-blob'])))

    def get(self, key: str, *, offset: int = 0, length: int | None = None, if_match: str | None = None) -> Download | None:
        """Returns None for a missing key. A negative offset counts from the end."""
        if length is not None and (length <= 0 or offset < 0):
            raise ValueError('length must be positive, and cannot be combined with a negative offset')
        headers = options(if_match=if_match)
        if offset or length:
            headers['range'] = f'bytes={offset:d}' if offset < 0 else f'bytes={offset:d}-{offset + length - 1 if length else ""}'
        try:
            return Download(send('GET', self._host, {'key': key}, headers))
        except ServiceError as e:
            if e.status == 404:
                return None
            raise

    def put(self, key: str, data: Data, *, size: int | None = None, content_type: str | None = None, headers: Mapping[str, str] | None = None,
            metadata: Mapping[str, str] | None = None, checksums: Mapping[str, str] | None = None, if_match: str | None = None, if_absent: bool = False) -> Blob:
        """Stores text, bytes, a binary file or an iterable of bytes. The last two are streamed; pass their size if you know it."""
        fields = options(content_type, headers, metadata, checksums, if_match, if_absent)
        return describe(exchange('PUT', self._host, {'key': key}, fields, data, size))

    def delete(self, *keys: str) -> None:
        """Removes the keys that exist."""
        for first in range(0, len(keys), MAX_KEYS):
            exchange('POST', self._host, {'delete': ''}, {}, json.dumps(keys[first:first + MAX_KEYS]))

    def page(self, prefix: str = '', *, delimiter: str = '', start_after: str = '', cursor: str | None = None, limit: int = MAX_KEYS) -> BlobPage:
        """Returns one page of a listing. Keys with the delimiter after the prefix are summarized in its prefixes."""
        page = exchange('GET', self._host, {'prefix': prefix, 'delimiter': delimiter, 'startAfter': start_after, 'cursor': cursor or '', 'limit': limit}, {})
        return BlobPage([describe(o) for o in page['objects']], page['prefixes'], page.get('cursor'))

    def list(self, prefix: str = '', *, start_after: str = '') -> Iterator[Blob]:
        """Yields the objects in key order, fetching one page at a time."""
        cursor = None
        while True:
            blobs, _, cursor = self.page(prefix, start_after=start_after, cursor=cursor)
            yield from blobs
            if not cursor:
                return

    def create_upload(self, key: str, *, content_type: str | None = None, headers: Mapping[str, str] | None = None,
                      metadata: Mapping[str, str] | None = None) -> 'Upload':
        """Starts a multipart upload."""
        return self.resume_upload(key, exchange('POST', self._host, {'key': key, 'uploads': ''}, options(content_type, headers, metadata))['uploadId'])

    def resume_upload(self, key: str, upload_id: str) -> 'Upload':
        """Returns a multipart upload that another request has started."""
        return Upload(self._host, key, upload_id)

    def sign(self, key: str, *, method: str = 'GET', expires_in: int | None = None, max_size: int | None = None, if_absent: bool = False,
             content_type: str | None = None, filename: str | None = None) -> SignedURL:
        """Allows GET or PUT for some seconds, by default for an hour. PUT requires max_size, in bytes."""
        query = {'sign': '', 'key': key, 'method': method, 'expiresIn': expires_in, 'maxSize': max_size, 'ifAbsent': if_absent,
                 'contentType': content_type, 'filename': filename}
        signed = exchange('POST', self._host, {name: value for name, value in query.items() if value is not None}, {})
        return SignedURL(signed['url'], signed['path'], signed['expires'] / 1000)


class Upload:
    """A multipart upload. Every part but the last must have at least 5 MiB."""

    def __init__(self, host: str, key: str, upload_id: str) -> None:
        self.key, self.id = key, upload_id
        self._host, self._query = host, {'key': key, 'uploadId': upload_id}

    def put(self, number: int, data: Data, *, size: int | None = None) -> Part:
        """Stores or replaces a part. Numbers go from 1 to 10,000."""
        return Part(number, exchange('PUT', self._host, {**self._query, 'partNumber': number}, {}, data, size)['etag'])

    def complete(self, parts: Iterable[Part]) -> Blob:
        """Publishes the object, which consists of the parts in the order of their numbers."""
        return describe(exchange('POST', self._host, self._query, {}, json.dumps([{'partNumber': number, 'etag': etag} for number, etag in parts])))

    def abort(self) -> None:
        exchange('DELETE', self._host, self._query, {})


def describe(o: dict[str, Any]) -> Blob:
    http = o.get('httpMetadata', {})
    headers = {name: http[field] for name, field in HTTP_FIELDS.items() if field in http}
    return Blob(o['key'], o['size'], o['etag'], o['uploaded'] / 1000, headers, o.get('customMetadata', {}), o.get('checksums', {}))


def options(content_type: str | None = None, headers: Mapping[str, str] | None = None, metadata: Mapping[str, str] | None = None,
            checksums: Mapping[str, str] | None = None, if_match: str | None = None, if_absent: bool = False) -> dict[str, str]:
    http = {name.lower(): value for name, value in (headers or {}).items()} | ({'content-type': content_type} if content_type else {})
    if unknown := http.keys() - HTTP_FIELDS.keys():
        raise ValueError(f'an object cannot have the header {min(unknown)}: use {", ".join(HTTP_FIELDS)}, or metadata')
    encoded = quote(json.dumps({
        'httpMetadata': {HTTP_FIELDS[name]: value for name, value in http.items()}, 'customMetadata': dict(metadata or {}), 'checksums': dict(checksums or {}),
        'onlyIf': {'etagMatches': [] if if_match is None else [if_match.strip('"')], 'etagDoesNotMatch': ['*'] if if_absent else []},
    }, ensure_ascii=False))
    if len(encoded) > MAX_OPTIONS:
        raise ServiceError(400, f'the metadata has {len(encoded)} bytes when encoded, but the limit is 8192 bytes, and {MAX_OPTIONS} when encoded: '
                           'store large values in an object')
    return {'perigee-blob': encoded}


def header(call: outbound.Call, name: str) -> str:
    return next((value for field, value in call.headers if field.lower() == name), '')


def split(data: Data, size: int | None) -> tuple[Iterable[bytes], int | None]:
    """Returns the chunks of a body, and its size if that is known."""
    if isinstance(data, (str, bytes, bytearray, memoryview)):
        whole = data.encode() if isinstance(data, str) else bytes(data)
        return [whole], len(whole) if size is None else size
    if read := getattr(data, 'read', None):
        return iter(lambda: read(CHUNK) or b'', b''), size
    return data, size


def send(method: str, host: str, query: Mapping[str, object], headers: dict[str, str], data: Data = b'', size: int | None = None) -> outbound.Call:
    """Returns the call with a successful response, whose body is unread."""
    chunks, size = split(data, size)
    length = ('transfer-encoding', 'chunked') if size is None else ('content-length', str(size))
    call = outbound.Call(method, False, host, '/?' + urlencode(query), [*headers.items(), length])
    try:
        sent = 0
        for chunk in chunks:
            sent += len(chunk)
            if size is not None and sent > size:
                break
            wasi.block(call.write(chunk))
        if size not in (None, sent):
            raise ValueError(f'the data does not have the size of {size} bytes, so nothing was written')
        wasi.block(call.response())
        if call.status >= 300:
            raise refusal(call.status, {name.lower(): value for name, value in call.headers}, call.body.readall())
    except BaseException:
        call.close()
        raise
    return call


def exchange(method: str, host: str, query: Mapping[str, object], headers: dict[str, str], data: Data = b'', size: int | None = None) -> Any:
    """Returns the JSON value of a successful response, or None if it has no body."""
    if size is None and isinstance(data, (str, bytes)):
        return json.loads(request(method, host, '/?' + urlencode(query), headers, data.encode() if isinstance(data, str) else data)[1] or b'null')

    call = send(method, host, query, headers, data, size)
    try:
        return json.loads(call.body.readall() or b'null')
    finally:
        call.close()

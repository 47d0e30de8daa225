"""Requests to the HTTP APIs of buckets, blob stores and queues."""
import json
import math
from urllib.parse import unquote

from _perigee import outbound, wasi


class ServiceError(OSError):
    """A bucket, a blob store or a queue has rejected a request. After status 503, a write may or may not have been applied."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f'{message} (status {status})')
        self.status = status


class ConflictError(ServiceError):
    """A condition did not hold: if_match, if_absent, or a check in a batch."""


def request(method: str, host: str, target: str, headers: dict[str, str], body: bytes = b'') -> tuple[dict[str, str], bytes]:
    """Returns the headers and the body of a successful response."""
    status, fields, content = outbound.exchange(method, host, target, headers, body) or stream(method, host, target, headers, body)
    if status >= 300:
        raise refusal(status, fields, content)
    return fields, content


def stream(method: str, host: str, target: str, headers: dict[str, str], body: bytes) -> tuple[int, dict[str, str], bytes]:
    call = outbound.Call(method, False, host, target, [*headers.items(), ('content-length', str(len(body)))])
    try:
        wasi.block(call.write(body))
        wasi.block(call.response())
        content = b''.join(iter(lambda: wasi.block(call.body.next_chunk()), b''))
    finally:
        call.close()
    return call.status, {name.lower(): value for name, value in call.headers}, content


def refusal(status: int, headers: dict[str, str], body: bytes) -> ServiceError:
    """A blob store's response to HEAD has its reason in a header."""
    message = body.decode(errors='replace').strip() or unquote(headers.get('perigee-blob-error-text', ''))
    return (ConflictError if status == 412 else ServiceError)(status, message)


def encode(value: object) -> tuple[str, bytes]:
    """Returns the content type and the bytes of a value. Anything but text and bytes becomes JSON."""
    if isinstance(value, str):
        return 'text/plain; charset=utf-8', value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return 'application/octet-stream', bytes(value)
    return 'application/json', json.dumps(value, allow_nan=False).encode()


def format_ttl(seconds: float) -> str:
    """Formats a TTL, rounded up to whole seconds."""
    if not 0 < seconds < math.inf:
        raise ValueError(f'ttl must be positive, but is {seconds}')
    return f'{math.ceil(seconds)}s'

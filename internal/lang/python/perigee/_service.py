"""Requests to the HTTP APIs of buckets and queues."""
import json
import math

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
    call = outbound.Call(method, False, host, target, [*headers.items(), ('content-length', str(len(body)))])
    try:
        wasi.block(call.write(body))
        wasi.block(call.response())
        content = b''.join(iter(lambda: wasi.block(call.body.next_chunk()), b''))
    finally:
        call.close()
    if call.status >= 300:
        raise (ConflictError if call.status == 412 else ServiceError)(call.status, content.decode(errors='replace').strip())
    return {name.lower(): value for name, value in call.headers}, content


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

"""Converts between HTTP/1.1 bytes and host requests, for libraries that write to a connection themselves."""
import http.client
import io

from .. import outbound, wasi


class Request:
    def __init__(self, data: bytes) -> None:
        head, _, self.body = data.partition(b'\r\n\r\n')
        first, *lines = head.decode('latin-1').replace('\r\n\t', ' ').replace('\r\n ', ' ').split('\r\n')
        self.method, self.target, _ = first.split(' ', 2)
        self.headers = [(name.lower(), value.strip(' \t')) for name, _, value in (line.partition(':') for line in lines)]
        self.fields = dict(self.headers)

    def content(self) -> bytes | None:
        """Returns the body without its framing, or None if it is incomplete."""
        if self.fields.get('transfer-encoding', '').lower() != 'chunked':
            length = int(self.fields.get('content-length', 0))
            return self.body[:length] if len(self.body) >= length else None
        stream = io.BytesIO(self.body)
        chunks: list[bytes] = []
        while (line := stream.readline()).endswith(b'\n'):
            if not (size := int(line.partition(b';')[0], 16)):
                return b''.join(chunks)
            chunks.append(stream.read(size))
            stream.readline()
        return None


class Response:
    """Sends a request and returns the response as it would arrive on a connection."""

    def __init__(self, request: Request, tls: bool, authority: str, connect_timeout: float | None) -> None:
        self.upload = request.content()
        if self.upload is None:
            raise ConnectionError('the request body is shorter than its headers declare')
        self.call = outbound.Call(request.method, tls, request.fields.get('host', authority), request.target, request.headers, connect_timeout)
        self.chunked = False

    def next_chunk(self) -> wasi.Operation[bytes]:
        if self.upload is not None:
            upload, self.upload = self.upload, None
            yield from self.call.write(upload)
            yield from self.call.response()
            return self.head()
        data = yield from self.call.body.next_chunk()
        if not self.chunked:
            return data
        self.chunked = bool(data)
        return b'%x\r\n%b\r\n' % (len(data), data)

    def head(self) -> bytes:
        status = self.call.status
        headers = [(name.title(), value) for name, value in self.call.headers if name.lower() not in wasi.CONNECTION_HEADERS]
        # Libraries pass on the parts of a streamed body as they arrive only if it is chunked.
        self.chunked = self.call.method != 'HEAD' and status not in (204, 304) and 'Content-Length' not in dict(headers)
        if self.chunked:
            headers.append(('Transfer-Encoding', 'chunked'))
        lines = [f'HTTP/1.1 {status} {http.client.responses.get(status, "")}', *map(': '.join, headers), 'Connection: close', '', '']
        return '\r\n'.join(lines).encode('latin-1')

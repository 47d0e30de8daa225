"""A WSGI server (PEP 3333). Where the specification leaves a choice, it behaves like gunicorn."""
import io
import os
import sys
import traceback
from collections.abc import Callable
from typing import Any
from urllib.parse import unquote

from .exchange import Exchange, Handler
from .wasi import Headers


def adapt(app: Callable[..., Any]) -> Handler:
    script_name = os.environ.get('SCRIPT_NAME', '').rstrip('/').encode().decode('latin-1')

    def serve(exchange: Exchange) -> None:
        response = Response(exchange)
        result = app(environment(exchange, script_name), response.start)
        try:
            for part in result:
                if part:
                    response.write(part)
            if not exchange.status:
                response.write(b'')
            exchange.finish(release=hasattr(result, 'close'))  # Frameworks run their call_on_close callbacks there.
        finally:
            if hasattr(result, 'close'):
                result.close()
    return serve


def environment(exchange: Exchange, script_name: str) -> dict[str, Any]:
    name, port = exchange.server
    prefix = exchange.prefix
    path, _, query = exchange.raw_target.partition('?')
    uri = prefix + exchange.raw_target
    if not prefix and (path + '/').startswith(script_name + '/'):
        prefix, path = script_name, path.removeprefix(script_name)
    environ: dict[str, Any] = {
        'REQUEST_METHOD': exchange.method, 'SCRIPT_NAME': unquote(prefix, 'latin-1'), 'PATH_INFO': unquote(path, 'latin-1'),
        'QUERY_STRING': query, 'RAW_URI': uri, 'REQUEST_URI': uri, 'REMOTE_ADDR': exchange.client, 'REMOTE_PORT': '0',
        'SERVER_NAME': name, 'SERVER_PORT': str(port), 'SERVER_PROTOCOL': 'HTTP/1.1', 'SERVER_SOFTWARE': 'perigee',
        'wsgi.version': (1, 0), 'wsgi.url_scheme': exchange.scheme, 'wsgi.errors': sys.stderr,
        'wsgi.input': io.BufferedReader(exchange.body, 8192), 'wsgi.input_terminated': True,
        'wsgi.multithread': False, 'wsgi.multiprocess': True, 'wsgi.run_once': False,
    }
    for name, value in exchange.headers:
        if '_' in name:  # X_User would be indistinguishable from X-User, which a proxy may have vouched for.
            continue
        key = name.upper().replace('-', '_')
        if key not in ('CONTENT_TYPE', 'CONTENT_LENGTH'):
            key = 'HTTP_' + key
        environ[key] = environ[key] + ('; ' if key == 'HTTP_COOKIE' else ',') + value if key in environ else value
    environ['HTTP_HOST'] = exchange.host
    return environ


class Response:
    """Holds back the headers until the body begins, so that an error handler can still replace them."""
    head: tuple[int, Headers] | None = None
    remaining: int | None = None  # the bytes that Content-Length still allows

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange

    def start(self, status: str, headers: Headers, exc_info: Any = None) -> Callable[[bytes], None]:
        if exc_info:
            if self.exchange.status:
                raise exc_info[1].with_traceback(exc_info[2])
            traceback.print_exception(*exc_info)
        elif self.head:
            raise AssertionError('start_response was called a second time without exc_info')
        self.head, self.remaining = (int(status.split()[0]), headers), None
        for name, value in headers:
            if name.lower() == 'content-length':
                self.remaining = max(0, int(value))
        return self.write

    def write(self, data: bytes) -> None:
        if not self.head:
            raise RuntimeError('the WSGI application did not call start_response')
        if self.remaining is not None:
            data = data[:self.remaining]
            self.remaining -= len(data)
        if self.exchange.status:
            self.exchange.write(data)
        else:
            self.exchange.begin(*self.head, data)

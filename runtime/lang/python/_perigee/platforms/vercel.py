"""Routes the requests of a Vercel project as js/platform/vercel.ts does: redirects, headers, functions and files, and then rewrites."""
import contextlib
import importlib
import importlib.util
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from types import ModuleType
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from .. import outbound, wasi
from ..exchange import Exchange, Handler
from ..httpserver import CONNECTION_HEADERS
from .aws import find_trigger
from .vercel_rules import Captures, FilePath, Rule, substitute

STATIC_FILES = 'http://files.assets.internal'

# These are compiled before the snapshot, because each request would otherwise compile them again.
ASCII_ESCAPE = re.compile('%[2-7][0-9a-fA-F]')
SLASHES = re.compile(r'[/\\]+')
HTML_SUFFIX = re.compile(r'/index(\.html)?$|\.html$')
NAMED_PARAMETER = re.compile(':[A-Za-z_]')


class Router:
    """The handlers and rules of a project. If it has an app, that receives the requests that nothing else answers."""

    def __init__(self, config: dict[str, Any], app: Handler | None, adapt_module: Callable[[ModuleType], Handler]) -> None:
        self.config, self.app = config, app
        self.rules = {kind: [Rule(keys) for keys in config.get(kind) or ()] for kind in ('redirects', 'headers', 'routes', 'rewrites')}

        self.functions = [(FilePath(file), adapt_module(import_file(file))) for file in config['functions']]
        if app:
            self.functions.append((FilePath(config['app']), app))
        self.functions.sort(key=lambda function: function[0].rank)

    def serve(self, exchange: Exchange) -> None:
        # An ASGI app takes WebSockets directly from the host.
        resident = sys.modules.get('_perigee.resident')
        if self.app and resident and resident.is_start(exchange):
            self.app(exchange)
            return

        convert_cron_request(exchange)
        Routing(self, exchange).run()


def import_file(file: str) -> ModuleType:
    stem = file.removesuffix('.py')
    if '.' not in stem and not os.path.isdir(stem) and not os.path.exists(os.path.dirname(stem) + '.py'):
        return importlib.import_module(stem.replace('/', '.'))

    # No dotted name reaches [...path].py, or both users.py and users/[id].py.
    spec = importlib.util.spec_from_file_location(stem.replace('.', '_').replace('/', '.'), os.path.abspath(file))
    assert spec and spec.loader
    sys.modules[spec.name] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def convert_cron_request(exchange: Exchange) -> None:
    """Vercel runs a cron job as a GET request that carries CRON_SECRET."""
    if not (target := find_trigger(exchange).get('input')):
        return

    headers = {'user-agent': 'vercel-cron/1.0'}
    if secret := os.environ.get('CRON_SECRET'):
        headers['authorization'] = f'Bearer {secret}'
    exchange.method, exchange.headers = 'GET', list((dict(exchange.headers) | headers).items())
    exchange.parse(target)


class Routing:
    """One request on its way through the rules. Methods that return True have responded."""

    def __init__(self, router: Router, exchange: Exchange) -> None:
        self.router, self.exchange = router, exchange

        # The URL after rewrites. Needless escapes are removed, so that they cannot hide a path from a rule.
        self.origin = ''
        self.path = ASCII_ESCAPE.sub(lambda m: quote(unquote(m[0]), safe=''), exchange.path)
        self.query = exchange.query

        # Rules set these for the response.
        self.status = 0
        self.headers: dict[str, str] = {}

    def run(self) -> None:
        if self.redirect():
            return

        self.exchange.amend_head = self.amend_head
        for rule, captures in self.matches('headers'):
            self.headers |= {header['key'].lower(): substitute(header['value'], captures) for header in rule['headers']}

        if not (self.apply_routes() or self.serve_path() or self.apply_rewrites()):
            self.serve_unmatched()

    def matches(self, kind: str) -> Iterator[tuple[dict[str, Any], Captures]]:
        for rule in self.router.rules[kind]:
            captures = {} if 'handle' in rule.keys else rule.match(self.exchange, self.path, self.query)
            if captures is not None:
                yield rule.keys, captures

    def amend_head(self, status: int, headers: Iterable[tuple[str, str]]) -> tuple[int, wasi.Headers]:
        replaced = self.headers.keys() - {'set-cookie'}
        return self.status or status, [*(h for h in headers if h[0].lower() not in replaced), *self.headers.items()]

    def redirect(self) -> bool:
        location, status = self.canonical_path(), 308
        if location == self.path:
            rule, captures = next(self.matches('redirects'), (None, {}))
            if not rule:
                return False
            location = substitute(rule['destination'], captures)
            status = rule.get('statusCode', 308 if rule.get('permanent', True) else 307)

        location, mark, fragment = location.partition('#')
        if self.query:
            location += ('&' if '?' in location else '?') + self.query
        self.exchange.respond(status, [('location', location + mark + fragment)])
        return True

    def canonical_path(self) -> str:
        """Applies cleanUrls and trailingSlash."""
        config, path = self.router.config, SLASHES.sub('/', self.path)
        if config.get('cleanUrls'):
            path = HTML_SUFFIX.sub('', path)

        is_page = '.' not in path.rpartition('/')[2] and not path.startswith('/.well-known')
        if config.get('trailingSlash') is False:
            path = path.removesuffix('/')
        elif config.get('trailingSlash') and is_page:
            path = path.removesuffix('/') + '/'
        return path or '/'

    def apply_routes(self) -> bool:
        for route, captures in self.matches('routes'):
            if 'handle' in route:
                if self.serve_path():
                    return True
                continue

            self.headers |= {name.lower(): substitute(value, captures) for name, value in route.get('headers', {}).items()}
            self.status = route.get('status', self.status)
            if 'dest' in route:
                self.rewrite(route['dest'], captures)
            if route.get('continue'):
                continue

            # A route that denies a path must not fall back to the app, which would serve that path.
            if 'status' in route:
                if 'dest' not in route or not self.serve_path():
                    self.exchange.respond(self.status)
            elif not self.serve_path():
                self.serve_unmatched()
            return True
        return False

    def apply_rewrites(self) -> bool:
        original = self.origin, self.path, self.query
        for rule, captures in self.matches('rewrites'):
            self.rewrite(rule['destination'], captures)
            # If the destination uses no named parameter, they are passed in the query.
            if not NAMED_PARAMETER.search(rule['destination'].partition('?')[0]):
                self.add_parameters(captures)

            if self.serve_path():
                return True
            self.origin, self.path, self.query = original
        return False

    def rewrite(self, destination: str, captures: Captures) -> None:
        is_external = destination.startswith(('http://', 'https://'))
        url = urlsplit(substitute(destination if is_external else '/' + destination, captures))
        self.origin = f'{url.scheme}://{url.netloc}' if is_external else ''
        self.path = url.path or '/'
        self.set_query(parse_qsl(url.query, keep_blank_values=True))

    def add_parameters(self, captures: Captures) -> None:
        self.set_query([(name, unquote(value)) for name, value in captures.items() if value and not name.isdigit()])

    def set_query(self, pairs: list[tuple[str, str]]) -> None:
        if replaced := dict(pairs):
            kept = [pair for pair in parse_qsl(self.query, keep_blank_values=True) if pair[0] not in replaced]
            self.query = urlencode(kept + pairs)

    def serve_path(self) -> bool:
        """Serves the URL from an external origin, a function or a static file."""
        if self.origin:
            return self.forward(self.origin, self.path + (self.query and '?' + self.query), self.exchange.body.readall())

        for file, handler in self.router.functions:
            if (captures := file.match(self.path)) is not None:
                self.add_parameters(captures)
                self.call(handler)
                return True

        stem = self.path.removesuffix('/')
        pages = [stem + '.html'] if self.router.config.get('cleanUrls') else []
        return any(self.serve_file(path) for path in [stem, stem + '/index.html', *pages] if path)

    def serve_unmatched(self) -> None:
        if self.router.app:
            self.call(self.router.app)
            return

        self.status = 404
        self.exchange.method, self.exchange.headers = 'GET', []
        if not self.serve_file('/404.html'):
            self.exchange.respond(404, [('content-type', 'text/plain')], b'Not Found')

    def call(self, handler: Handler) -> None:
        """A function sees the path that the client asked for, with the parameters of rewrites and of its file name in the query."""
        if self.query != self.exchange.query:
            self.exchange.parse(self.exchange.raw_target.partition('?')[0] + '?' + self.query)
        handler(self.exchange)

    def serve_file(self, path: str) -> bool:
        # A warm-up request has no network, and rules do not see an escaped slash as a separator.
        if not self.router.config['files'] or not self.exchange.has_client or '%2F' in path:
            return False
        return self.exchange.method in ('GET', 'HEAD') and self.forward(STATIC_FILES, quote(path, safe='/%'))

    def forward(self, origin: str, target: str, body: bytes = b'') -> bool:
        exchange = self.exchange
        scheme, _, authority = origin.partition('://')
        headers = [h for h in exchange.headers if h[0] not in (*CONNECTION_HEADERS, 'host', 'content-length')]
        if body:
            headers.append(('content-length', str(len(body))))

        with contextlib.closing(outbound.Call(exchange.method, scheme == 'https', authority, target, headers)) as call:
            if body:
                wasi.block(call.write(body))
            wasi.block(call.response())
            if origin == STATIC_FILES and call.status == 404:
                return False

            exchange.begin(call.status, [h for h in call.headers if h[0] not in CONNECTION_HEADERS])
            while chunk := call.body.read(wasi.CHUNK):
                exchange.write(chunk)
        exchange.finish()
        return True

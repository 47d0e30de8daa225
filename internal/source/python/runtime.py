"""What stands around a program in Python: it runs in the engine (internal/engine/python), once, before the first request.

/app/program.json says what the program is, and /app/source has its files.
"""
import contextlib
import email.message
import gc
import http.client
import importlib.machinery
import io
import json
import marshal
import os
import random
import socket
import sys
import time
import traceback
import types as python_types
import urllib.parse
import urllib.request
import weakref

from componentize_py_runtime import drop_resource
from componentize_py_types import Err, Ok
from wit_world.imports import outgoing_handler, types
from wit_world.imports.streams import StreamError_Closed

ROOT = '/app/source'


# Modules. Places in them are those of their author: relative to the project's folder.

class Loader(importlib.machinery.SourceFileLoader):
    """Loads a file as it was compiled before, if it was."""

    def get_code(self, fullname):
        with contextlib.suppress(OSError), open('/app/compiled' + self.path.removeprefix(ROOT) + 'c', 'rb') as f:
            return marshal.loads(f.read())
        return compile(self.get_data(self.path), os.path.relpath(self.path, ROOT), 'exec', dont_inherit=True)


class MendingLoader(Loader):
    """Changes a module once it is there."""

    def exec_module(self, module):
        super().exec_module(module)
        MENDS[module.__name__](module)


def loader(name, path):
    return (MendingLoader if name in MENDS else Loader)(name, path)


# What a request would pay for without need: a line of Python takes a microsecond.

class Drop:
    """Gives a resource back to the host, as weakref.finalize would, which the engine takes for it and takes long."""
    __slots__ = 'func', 'args'

    def __init__(self, func, args):
        self.func, self.args = func, args

    def detach(self):
        func, self.func = self.func, None
        return None, func, self.args, None

    def __del__(self):
        if self.func:
            self.func(*self.args)


def new_finalize(cls, owner, func, *args, **options):
    return Drop(func, args) if func is drop_resource else object.__new__(cls)


weakref.finalize.__new__ = new_finalize


def seeded(name):
    """Returns a method of random.Random that seeds an Unseeded first."""
    method = getattr(random.Random, name)

    def draw(self, *args, **options):
        if type(self) is Unseeded:
            self.__class__ = random.Random
            self.seed()
        return method(self, *args, **options)
    return draw


# The class of random's own generator before the first draw of a request. Else all requests would draw the same numbers.
DRAWS = 'random', 'getrandbits', 'getstate', 'setstate', 'seed'
Unseeded = type('Unseeded', (random.Random,), {name: seeded(name) for name in DRAWS})
GENERATOR = random.seed.__self__


def unseed():
    GENERATOR.__class__ = Unseeded
    for name in DRAWS:
        setattr(random, name, getattr(GENERATOR, name))


# The network: what libraries write to a socket becomes a request of wasi:http. TLS is the host's.

class Socket:
    """A connection for one request."""

    def __init__(self, host, port, tls=False):
        self.host, self.port, self.tls, self.sent = host, port, tls, bytearray()

    def sendall(self, data):
        self.sent += data

    def makefile(self, mode='rb', buffering=None, **_):
        return io.BufferedReader(Answer(*self.ask()))

    def ask(self):
        head, _, body = bytes(self.sent).partition(b'\r\n\r\n')
        line, _, head = head.partition(b'\r\n')
        method, target, _ = line.decode('latin-1').split(' ', 2)
        headers = http.client.parse_headers(io.BytesIO(head + b'\r\n\r\n'))
        if headers.get('transfer-encoding', '').lower() == 'chunked':
            body = b''.join(chunks(io.BytesIO(body)))
        default = 443 if self.tls else 80
        host = headers.get('host') or (f'[{self.host}]' if ':' in self.host else self.host) + ('' if self.port == default else f':{self.port}')
        request = types.OutgoingRequest(types.Fields.from_list([
            (k.lower(), v.encode('latin-1')) for k, v in headers.items() if k.lower() not in HOP and k.lower() != 'host']))
        request.set_method(METHODS[method]() if method in METHODS else types.Method_Other(method))
        request.set_scheme(types.Scheme_Https() if self.tls else types.Scheme_Http())
        request.set_authority(host)
        request.set_path_with_query(target)
        out = request.body()
        try:
            future = outgoing_handler.handle(request, None)
            send(out, [body] if body else [])
            future.subscribe().block()
            answer = future.get().value  # it was not taken before
            if isinstance(answer, Err):
                raise answer
        except Err as e:
            raise ConnectionError(f'{method} {host}{target}: {describe(e.value)}') from None
        response = answer.value
        lines = [f'HTTP/1.1 {response.status()} {http.client.responses.get(response.status(), "")}'.encode()]
        lines += [k.encode() + b': ' + v for k, v in response.headers().entries() if k.lower() not in HOP]
        return b'\r\n'.join([*lines, b'connection: close', b'', b'']), response

    def shutdown(self, how): pass
    def close(self): pass
    def settimeout(self, timeout): pass
    def setsockopt(self, *option): pass
    def fileno(self): return -1


HOP = {'connection', 'keep-alive', 'proxy-connection', 'te', 'transfer-encoding', 'upgrade'}
METHODS = {m.upper(): getattr(types, 'Method_' + m) for m in 'Get Head Post Put Delete Connect Options Trace Patch'.split()}


def describe(error):
    """Makes words of an ErrorCode: its class is named after the case."""
    name = type(error).__name__.removeprefix('ErrorCode_')
    words = ''.join(' ' + c.lower() if c.isupper() and i else c for i, c in enumerate(name))
    detail = getattr(error, 'value', None)
    return f'{words}: {detail}' if isinstance(detail, str) else words


def chunks(body):
    while size := int(body.readline().partition(b';')[0] or b'0', 16):
        yield body.read(size)
        body.readline()


class Stream(io.RawIOBase):
    """The body of a request or response, which is opened when it is read."""

    def __init__(self, message):
        self.message, self.body, self.stream = message, None, None

    def readable(self):
        return True

    def read_some(self, n):
        if not self.stream:
            self.body = self.message.consume()
            self.stream = self.body.stream()
        try:
            while not (got := self.stream.blocking_read(n)):
                pass
            return got
        except Err as e:
            if isinstance(e.value, StreamError_Closed):
                return b''
            raise ConnectionError('the body broke off') from None

    def readinto(self, into):
        got = self.read_some(min(len(into), 65536)) if len(into) else b''
        into[:len(got)] = got
        return len(got)


class Answer(Stream):
    """A response as it stands on a connection."""

    def __init__(self, head, response):
        super().__init__(response)
        self.head = head

    def read_some(self, n):
        if self.head:
            got, self.head = self.head[:n], self.head[n:]
            return got
        return super().read_some(n)


def create_connection(address, *_, **__):
    return Socket(*address[:2])


class HTTPSConnection(http.client.HTTPConnection):
    default_port = http.client.HTTPS_PORT

    def __init__(self, host, port=None, *, context=None, **options):
        super().__init__(host, port, **options)

    def connect(self):
        super().connect()
        self.sock.tls = True


class HTTPSHandler(urllib.request.AbstractHTTPHandler):
    def __init__(self, debuglevel=None, context=None, check_hostname=None):
        super().__init__(debuglevel)

    def https_open(self, request):
        return self.do_open(HTTPSConnection, request)

    https_request = urllib.request.AbstractHTTPHandler.do_request_


def mend_connection(module):
    module.create_connection = create_connection


def mend_pool(module):
    """Gives urllib3, and requests with it, connections with TLS."""
    class Connection(module.HTTPConnection):
        default_port = 443
        is_verified = True

        def __init__(self, host, port=None, **options):
            for option in ('assert_fingerprint', 'assert_hostname', 'ca_cert_data', 'ca_cert_dir', 'ca_certs', 'cert_file', 'cert_reqs', 'key_file',
                           'key_password', 'server_hostname', 'ssl_context', 'ssl_maximum_version', 'ssl_minimum_version', 'ssl_version'):
                options.pop(option, None)
            super().__init__(host, port, **options)

        def set_cert(self, *_, **__): pass

        def connect(self):
            super().connect()
            self.sock.tls = True

    module.HTTPSConnectionPool.ConnectionCls = Connection


def log_django_exceptions(module: python_types.ModuleType) -> None:
    """Without DEBUG, Django prints nothing for an uncaught exception, and the host would not count it as an error."""
    module.got_request_exception.connect(lambda **_: report(), weak=False)


MENDS = {'urllib3.util.connection': mend_connection, 'urllib3.connectionpool': mend_pool, 'django.core.signals': log_django_exceptions}
socket.create_connection = create_connection
http.client.HTTPSConnection = HTTPSConnection
urllib.request.HTTPSHandler = HTTPSHandler


# Requests.

def send(body, parts):
    """Writes a body and ends it."""
    with body.write() as out:
        for part in parts:
            if len(part) <= 4096:  # what this call takes
                if part:
                    out.blocking_write_and_flush(bytes(part))
                continue
            part = memoryview(part)
            while part:
                if n := min(out.check_write(), len(part)):
                    out.write(bytes(part[:n]))
                    part = part[n:]
                else:
                    out.subscribe().block()
    types.OutgoingBody.finish(body, None)


def respond(response_out, status, headers, parts):
    """Answers a request; None = one that nobody sent. parts is iterable; its first is made before the head is sent, so that it may still fail."""
    parts = iter(parts)
    first = next(parts, b'')
    response = types.OutgoingResponse(types.Fields.from_list([(k.lower(), v.encode('latin-1')) for k, v in headers if k.lower() not in HOP]))
    if status != 200:
        response.set_status_code(status)
    body = response.body()
    if response_out:
        types.ResponseOutparam.set(response_out, Ok(response))
    send(body, (p for list in ([first], parts) for p in list))


class Asked:
    """What a client asks, before it is given a form."""

    def __init__(self, request):
        method = request.method()
        self.method = method.value if isinstance(method, types.Method_Other) else type(method).__name__.removeprefix('Method_').upper()
        self.scheme = 'http' if isinstance(request.scheme(), types.Scheme_Http) else 'https'
        self.host = request.authority() or 'localhost'
        self.target = request.path_with_query() or '/'
        self.headers = [(k, v.decode('latin-1')) for k, v in request.headers().entries()]
        self.body = io.BufferedReader(Stream(request), 8192)


class MadeUp:
    """A request of the host that nobody sent, for the start."""
    def __init__(self, target): self.target = target
    def method(self): return types.Method_Get()
    def scheme(self): return types.Scheme_Https()
    def authority(self): return 'localhost'
    def path_with_query(self): return self.target
    def headers(self): return types.Fields.from_list([('accept', b'*/*')])


def rehearse(answer, target):
    """Answers a request that nobody sent, as often as the interpreter needs to adapt the code to what it works on."""
    end = time.monotonic() + 0.5
    for _ in range(16):
        asked = Asked(MadeUp(target))
        asked.body = io.BytesIO()
        *head, parts = answer(asked)
        respond(None, *head, [b''.join(parts)[:4096]])
        if time.monotonic() > end:
            break


def wsgi(app):
    def answer(asked):
        path, _, query = asked.target.partition('?')
        name, _, port = asked.host.partition(':')
        environ = {
            'REQUEST_METHOD': asked.method, 'SCRIPT_NAME': '', 'PATH_INFO': urllib.parse.unquote(path, 'latin-1'), 'QUERY_STRING': query,
            'SERVER_NAME': name, 'SERVER_PORT': port or ('443' if asked.scheme == 'https' else '80'), 'SERVER_PROTOCOL': 'HTTP/1.1',
            'HTTP_HOST': asked.host, 'wsgi.version': (1, 0), 'wsgi.url_scheme': asked.scheme, 'wsgi.input': asked.body,
            'wsgi.input_terminated': True, 'wsgi.errors': sys.stderr, 'wsgi.multithread': False, 'wsgi.multiprocess': True, 'wsgi.run_once': False,
        }
        for k, v in asked.headers:
            k = k.upper().replace('-', '_')
            k = k if k in ('CONTENT_TYPE', 'CONTENT_LENGTH') else 'HTTP_' + k
            environ[k] = environ[k] + (';' if k == 'HTTP_COOKIE' else ',') + v if k in environ and k != 'HTTP_HOST' else v
        head, written = [], []

        def start(status, headers, exc_info=None):
            if exc_info:
                traceback.print_exception(*exc_info)
            head[:] = int(status.split()[0]), headers
            return written.append

        result = app(environ, start)
        parts = iter(result)
        first = next(parts, b'')  # an app may be a generator: it says its status with its first part

        def body():
            try:
                yield from written
                yield first
                yield from parts
            finally:
                if hasattr(result, 'close'):
                    result.close()
        return *head, body()
    return answer


class Request:
    """A request: method, path, query (a dict), url, headers (whatever their case), and the body, as it was sent or as JSON."""

    def __init__(self, asked):
        self.method = asked.method
        self.url = f'{asked.scheme}://{asked.host}{asked.target}'
        path, _, query = asked.target.partition('?')
        self.path = urllib.parse.unquote(path)
        self.query = dict(urllib.parse.parse_qsl(query, keep_blank_values=True)) if query else {}
        self.headers = email.message.Message()
        self.headers._headers = list(asked.headers)  # as they are: to set each takes longer than all else here
        self.stream = asked.body
        self._body = None

    @property
    def body(self):
        if self._body is None:
            self._body = self.stream.read()
        return self._body

    @property
    def text(self):
        return self.body.decode()

    def json(self):
        return json.loads(self.body)


class Response:
    """A response: its body is text, bytes, what json.dumps takes, or an iterator of texts or bytes, which are sent as they come."""

    def __init__(self, body=b'', status=200, headers=None):
        self.body, self.status, self.headers = body, status, dict(headers or {})

    def parts(self):
        """Returns the type and the parts of the body."""
        match self.body:
            case None:
                return None, []
            case str():
                return 'text/plain; charset=utf-8', [self.body.encode()]
            case bytes() | bytearray():
                return 'application/octet-stream', [self.body]
            case dict() | list() | int() | float():
                return 'application/json', [json.dumps(self.body).encode() + b'\n']
        if not hasattr(self.body, '__iter__'):
            raise TypeError(f'handler returned {type(self.body).__name__}: return text, bytes, a dict, a list, or a Response of them')
        return 'text/plain; charset=utf-8', (p.encode() if isinstance(p, str) else p for p in self.body)


def simple(handler):
    def answer(asked):
        r = handler(Request(asked))
        if not isinstance(r, Response):
            r = Response(*r) if isinstance(r, tuple) else Response(r)
        kind, parts = r.parts()
        headers = [(k, str(v)) for k, v in r.headers.items()]
        if kind and 'content-type' not in {k.lower() for k, _ in headers}:
            headers.append(('content-type', kind))
        if isinstance(parts, list):
            headers.append(('content-length', str(sum(map(len, parts)))))
        return r.status, headers, parts
    return answer


def handle(request, response_out):
    """Answers a request: what the engine calls."""
    global asked  # it ends with the instance: to close its parts one by one takes longer
    try:
        asked = Asked(request)
        respond(response_out, *answer(asked))
    except Exception:
        report()
        with contextlib.suppress(Exception):  # it may have begun to answer
            respond(response_out, 500, [('content-length', '0')], [])
    finally:
        sys.stdout.flush()
        sys.stderr.flush()


# The start.

def report():
    """Prints the exception that is handled, without what is not the author's."""
    kind, e, trace = sys.exc_info()
    while trace and trace.tb_frame.f_code.co_filename[0] in '</':  # the author's are relative
        trace = trace.tb_next
    traceback.print_exception(kind, e, trace)


# Packages with parts in machine code that people look for first.
NATIVE = {'fastapi', 'grpc', 'lxml', 'numpy', 'orjson', 'pandas', 'PIL', 'psycopg2', 'pydantic', 'scipy', 'torch'}


def load(file, compiled):
    """Imports the program and returns what answers."""
    name = file.removesuffix('.py').replace('/', '.')
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as e:
        package = (e.name or '').partition('.')[0]
        if e.name in compiled or package in NATIVE:
            e.add_note(f'{package} needs parts in machine code, which can\'t run in a function: use a package that is all Python, like Flask for FastAPI')
        elif package and not os.path.isdir(f'{ROOT}/lib/{package}'):
            e.add_note(f'Packages are beside the file: pip install --target lib {package}')
        raise
    if callable(getattr(module, 'app', None)):
        if hasattr(module.app, 'router') and not hasattr(module.app, 'wsgi_app') and hasattr(module.app, 'openapi'):
            raise TypeError(f'{file}: app is one of ASGI, which does not run here: use one of WSGI, like Flask')
        return wsgi(module.app)
    if callable(getattr(module, 'handler', None)):
        return simple(module.handler)
    raise TypeError(f'{file} has nothing that answers: define app, an application of WSGI like Flask\'s, or def handler(request)')


def start():
    with open('/app/env.json') as f:
        os.environ.clear()
        os.environ.update(json.load(f))
    with open('/app/program.json') as f:
        program = json.load(f)
    sys.path[:] = [ROOT, ROOT + '/lib']
    sys.path_hooks.insert(0, importlib.machinery.FileFinder.path_hook((loader, ['.py'])))
    sys.path_importer_cache.clear()
    sys.dont_write_bytecode = True
    perigee = sys.modules['perigee'] = python_types.ModuleType('perigee', 'Requests and responses of def handler(request).')
    perigee.Request, perigee.Response = Request, Response
    unseed()
    answer = load(program['file'], program.get('compiled', ()))
    rehearse(simple(lambda request: ''), '/')
    if program.get('warm'):
        rehearse(answer, program['warm'])
    unseed()
    gc.collect()
    gc.freeze()  # requests need not look at what is there
    return answer


try:
    answer = start()
except BaseException:
    report()
    sys.stderr.flush()
    os._exit(1)

"""A buffered, non-blocking connection that carries PostgreSQL's messages, with or without TLS."""
import errno
import os
import select
import socket
import ssl
import struct
from collections.abc import Generator

from psycopg.errors import OperationalError

from .conninfo import Options

READING, WRITING = 1, 2  # as in psycopg.pq.PollingStatus
Steps = Generator[int]  # An operation that yields whenever it has to wait for the socket.

CHUNK = 64 << 10
INT32 = struct.Struct('!i')
SSL_REQUEST = struct.pack('!ii', 8, 80877103)
CLOSED = 'server closed the connection unexpectedly\n\tThis probably means the server terminated abnormally\n\tbefore or while processing the request.'


def message(kind: bytes, *parts: bytes | bytearray | memoryview) -> bytes:
    body = b''.join(parts)
    return kind + INT32.pack(len(body) + 4) + body


def string(value: bytes) -> bytes:
    """Ends a value at its first NUL, as C does. The rest would be taken for further fields of the message."""
    if not isinstance(value, bytes):
        raise TypeError(f'bytes expected, got {type(value)} instead')
    return value.partition(b'\0')[0] + b'\0'


class Wire:
    sock: socket.socket | None = None
    tls: ssl.SSLObject | None = None
    address = ''  # the server's IP address

    def __init__(self) -> None:
        self.input, self.output = bytearray(), bytearray()
        self.unencrypted = bytearray()  # Small messages are collected, so that they share a TLS record.

    def connect(self, options: Options) -> Steps:
        host, port = options['hostaddr'] or options['host'], options['port'].strip()
        if not host or host.startswith(('/', '@')):
            raise OperationalError('a function cannot use Unix-domain sockets: set host to the name of the server')
        if not port.isdecimal() or not 0 < int(port) < 65536:
            raise OperationalError(f'invalid port number: "{port}"')
        code = 0
        for family, kind, _, _, address in socket.getaddrinfo(host, int(port), type=socket.SOCK_STREAM):
            self.sock, self.address = socket.socket(family, kind), str(address[0])
            self.sock.setblocking(False)
            if (code := self.sock.connect_ex(address)) == errno.EINPROGRESS:
                while not select.select([], [self.sock], [], 0)[1]:
                    yield WRITING
                code = self.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if not code:
                if hasattr(socket, 'TCP_NODELAY'):
                    self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return
            self.close()
        advice = f': check that outbound in perigee.toml lists "tcp://{options["host"] or host}:{port}"' if code == errno.EACCES else ''
        if advice and (options['host'] or host) in ('localhost', '127.0.0.1', '::1'):
            advice += ", if the server runs on the node itself; otherwise set the database's URL, such as DATABASE_URL"
        raise OperationalError(os.strerror(code) + advice)

    def request_tls(self) -> Generator[int, None, bool]:
        """Reports whether the server offers TLS."""
        self.write(SSL_REQUEST)
        while not self.input:
            yield from self.exchange()
        if (reply := bytes(self.input)) not in (b'S', b'N'):  # Further bytes could have been injected before the handshake.
            raise OperationalError('received invalid response to SSL negotiation')
        self.input.clear()
        return reply == b'S'

    def start_tls(self, options: Options) -> Steps:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = tls_context(options)
        name = options['host'] if context.check_hostname or options['sslsni'] == '1' else ''
        tls = context.wrap_bio(self.incoming, self.outgoing, server_hostname=name or None)
        while True:
            try:
                tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                self.output += self.outgoing.read()
                yield from self.exchange()
                self.incoming.write(bytes(self.input))
                self.input.clear()
        if options['sslnegotiation'] == 'direct' and tls.selected_alpn_protocol() != 'postgresql':
            raise OperationalError('direct SSL connection was established without ALPN protocol negotiation extension')
        self.tls = tls
        self.output += self.outgoing.read()

    def exchange(self) -> Steps:
        """Sends all output and then waits for more input."""
        while not self.flush():
            yield WRITING
        yield READING
        while not self.read():
            yield READING

    def write(self, data: bytes) -> None:
        (self.unencrypted if self.tls else self.output).extend(data)

    @property
    def unsent(self) -> int:
        return len(self.unencrypted) + len(self.output)

    def flush(self) -> bool:
        """Reports whether all output has been sent."""
        while self.sock and self.unsent:
            try:
                if self.tls and self.unencrypted and len(self.output) < CHUNK:
                    del self.unencrypted[:self.tls.write(self.unencrypted[:CHUNK])]
                    self.output += self.outgoing.read()
                del self.output[:self.sock.send(self.output[:CHUNK])]
            except BlockingIOError:
                return False
            except OSError:  # The next read fails too, but first returns the server's explanation.
                self.unencrypted.clear()
                self.output.clear()
        return True

    def read(self) -> bool:
        """Reports whether any bytes have arrived. It raises OperationalError at the end of the connection."""
        if not self.sock:
            raise OperationalError('connection not open')
        try:
            if not (data := self.sock.recv(CHUNK)):
                raise OperationalError(CLOSED)
            if not self.tls:
                self.input += data
                return True
            self.incoming.write(data)
            while data := self.tls.read(CHUNK):
                self.input += data
        except BlockingIOError:
            return False
        except (ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            pass
        except ConnectionResetError:
            raise OperationalError(CLOSED) from None
        except OSError as e:
            raise OperationalError(f'could not receive data from server: {e}') from None
        return True

    def peek(self) -> str:
        """Returns the type of the next message, or "" if it has not arrived in full."""
        data = self.input
        if len(data) < 5:
            return ''
        if (size := INT32.unpack_from(data, 1)[0]) < 4:
            raise OperationalError(f'lost synchronization with server: got message type "{data[0]:c}", length {size}')
        return chr(data[0]) if size < len(data) else ''

    def take(self) -> bytes:
        """Removes the next message and returns its body."""
        end = 1 + INT32.unpack_from(self.input, 1)[0]
        body = bytes(self.input[5:end])
        del self.input[:end]
        return body

    def wait(self, event: int, timeout: float | None = None) -> bool:
        sockets = [self.sock] if self.sock else []
        return not sockets or any(select.select(sockets if event & READING else [], sockets if event & WRITING else [], [], timeout))

    def close(self) -> None:
        if self.sock:
            self.sock.close()
        self.sock = self.tls = None
        self.unencrypted.clear()
        self.output.clear()


def tls_context(options: Options) -> ssl.SSLContext:
    """As in libpq, the certificate is verified in every mode if a root certificate file exists."""
    def path(option: str, default: str) -> str:
        return options.get(option) or os.path.expanduser(f'~/.postgresql/{default}')

    context, mode, roots = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), options['sslmode'], path('sslrootcert', 'root.crt')
    context.check_hostname = mode == 'verify-full'
    if context.check_hostname and not options['host']:
        raise OperationalError('host name must be specified for a verified SSL connection')
    try:
        if roots == 'system':
            context.load_default_certs()
        else:
            context.load_verify_locations(roots)
    except (FileNotFoundError, NotADirectoryError):
        if mode.startswith('verify'):
            raise OperationalError(f'root certificate file "{roots}" does not exist\nEither provide the file, use the system\'s trusted roots with '
                                   'sslrootcert=system, or change sslmode to disable server certificate verification.') from None
        context.verify_mode = ssl.CERT_NONE
    if options.get('sslcertmode') != 'disable' and os.path.exists(certificate := path('sslcert', 'postgresql.crt')):
        if not os.path.exists(key := path('sslkey', 'postgresql.key')):
            raise OperationalError(f'certificate present, but not private key file "{key}"')
        context.load_cert_chain(certificate, key, lambda: options.get('sslpassword', ''))
    if options['ssl_min_protocol_version'] == 'TLSv1.3':
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    if newest := options.get('ssl_max_protocol_version'):
        context.maximum_version = ssl.TLSVersion[newest.replace('.', '_')]
    context.set_alpn_protocols(['postgresql'])
    return context

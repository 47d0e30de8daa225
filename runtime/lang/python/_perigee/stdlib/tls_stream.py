"""The connections and exceptions of the module _ssl."""
import _socket
import base64
import contextlib
import select
import weakref
from typing import Any, NamedTuple

from .. import host

SSL_ERROR_SSL, SSL_ERROR_WANT_READ, SSL_ERROR_WANT_WRITE, SSL_ERROR_WANT_X509_LOOKUP = range(1, 5)
SSL_ERROR_SYSCALL, SSL_ERROR_ZERO_RETURN, SSL_ERROR_WANT_CONNECT, SSL_ERROR_EOF = range(5, 9)
ENCODING_DER = 2
CHUNK = 32 << 10

# OpenSSL's numbers for the host's verification errors.
CERTIFICATE_ERRORS = {
    'CERT_HAS_EXPIRED': 10, 'DEPTH_ZERO_SELF_SIGNED_CERT': 18, 'SELF_SIGNED_CERT_IN_CHAIN': 19,
    'UNABLE_TO_VERIFY_LEAF_SIGNATURE': 20, 'CERT_REJECTED': 28, 'ERR_TLS_CERT_ALTNAME_INVALID': 62,
}
NAME_ATTRIBUTES = {
    'C': 'countryName', 'ST': 'stateOrProvinceName', 'L': 'localityName', 'O': 'organizationName',
    'OU': 'organizationalUnitName', 'CN': 'commonName',
}


class SSLError(OSError):
    library = 'SSL'
    reason: str | None = None

    def __str__(self) -> str:
        return self.strerror if isinstance(self.strerror, str) else super().__str__()


class SSLCertVerificationError(SSLError, ValueError):
    verify_code: int
    verify_message: str


class SSLZeroReturnError(SSLError):
    """The server has closed the TLS stream."""


class SSLWantReadError(SSLError):
    """A non-blocking operation needs more input."""


class SSLWantWriteError(SSLError):
    """A non-blocking operation cannot send its output yet."""


class SSLSyscallError(SSLError):
    """The transport has failed."""


class SSLEOFError(SSLError):
    """The connection has ended in the middle of the TLS stream."""


for exception in SSLError, *SSLError.__subclasses__():
    exception.__module__ = 'ssl'


def protocol_error(reason: str, message: str, verify_code: int = 20) -> SSLError:
    kind = SSLCertVerificationError if reason == 'CERTIFICATE_VERIFY_FAILED' else SSLError
    error = kind(SSL_ERROR_SSL, f'[SSL: {reason}] {message}')
    error.reason = reason
    if isinstance(error, SSLCertVerificationError):
        error.verify_code, error.verify_message = verify_code, message
    return error


def call(op: str, *args: object) -> Any:
    try:
        return host.call(op, *args)
    except host.HostError as e:
        if e.code in CERTIFICATE_ERRORS:
            raise protocol_error('CERTIFICATE_VERIFY_FAILED', f'certificate verify failed: {e}', CERTIFICATE_ERRORS[e.code]) from None
        raise protocol_error(e.code.removeprefix('ERR_'), str(e)) from None


class MemoryBIO:
    def __init__(self) -> None:
        self._data, self._ended = bytearray(), False

    @property
    def pending(self) -> int:
        return len(self._data)

    @property
    def eof(self) -> bool:
        return self._ended and not self._data

    def read(self, size: int = -1) -> bytes:
        data = bytes(self._data if size < 0 else self._data[:size])
        del self._data[:len(data)]
        return data

    def write(self, data: bytes) -> int:
        if self._ended:
            raise SSLError('cannot write() after write_eof()')
        self._data += data
        return memoryview(data).nbytes

    def write_eof(self) -> None:
        self._ended = True


class SocketTransport:
    """Gives the TCP connection of an SSLSocket the interface of a MemoryBIO. The socket's timeout applies."""

    def __init__(self, sock: _socket.socket) -> None:
        self.socket: Any = weakref.ref(sock)
        self.eof = False

    def read(self, size: int) -> bytes:
        try:
            data = _socket.socket.recv(self.socket(), size)
        except BlockingIOError:
            return b''
        self.eof = not data
        return data

    def write(self, data: bytes) -> None:
        while data:
            try:
                data = data[_socket.socket.send(self.socket(), data):]
            except BlockingIOError:  # An encrypted record cannot be taken back, so even a non-blocking socket waits.
                select.select([], [self.socket()], [])


class Certificate(NamedTuple):
    der: bytes

    def public_bytes(self, encoding: int) -> bytes:
        return self.der


class Stream:
    """The client side of a TLS connection, with the interface of _ssl._SSLSocket."""
    server_side = session_reused = False
    session = None

    def __init__(self, context: Any, incoming: MemoryBIO | SocketTransport, outgoing: MemoryBIO | SocketTransport, server_hostname: str | None) -> None:
        self.context, self.server_hostname = context, server_hostname
        self._incoming, self._outgoing, self._plaintext = incoming, outgoing, MemoryBIO()
        self._handle = 0
        self._info: Any = None

    def __del__(self) -> None:
        if self._handle:
            host.call('close', self._handle)

    def do_handshake(self) -> None:
        if not self._handle:
            self._handle = call('tls.open', self.context._host_options(self.server_hostname))
            self._send()
        while not self._info:
            try:
                self._decrypt(self._receive())
            finally:
                with contextlib.suppress(ConnectionError):  # The next read reports why the server has disconnected.
                    self._send()
            self._info = call('tls.info', self._handle)

    def read(self, size: int, buffer: bytearray | None = None) -> bytes | int:
        if buffer is not None:
            view = memoryview(buffer).cast('B')
            data = self._read(size if 0 < size < len(view) else len(view))
            view[:len(data)] = data
            return len(data)
        if size < 0:
            raise ValueError('size should not be negative')
        return self._read(size)

    def write(self, data: bytes) -> int:
        self.do_handshake()
        view = memoryview(data).cast('B')
        for start in range(0, len(view), CHUNK):
            self._send(view[start:start + CHUNK])
        return len(view)

    def shutdown(self) -> Any:
        self._send(close=True)
        while self._read(CHUNK):
            pass
        return self._incoming.socket() if isinstance(self._incoming, SocketTransport) else None

    def _read(self, size: int) -> bytes:
        self.do_handshake()
        if not self.pending():
            self._decrypt(b'')  # An alert may have arrived together with the last plaintext.
        while size and not self.pending() and not self._plaintext.eof:
            self._decrypt(self._receive())
        return self._plaintext.read(size)

    def _receive(self) -> bytes:
        if data := self._incoming.read(CHUNK):
            return data
        if self._incoming.eof:
            raise SSLEOFError(SSL_ERROR_EOF, '[SSL: UNEXPECTED_EOF_WHILE_READING] EOF occurred in violation of protocol')
        raise SSLWantReadError(SSL_ERROR_WANT_READ, 'The operation did not complete (read)')

    def _decrypt(self, data: bytes) -> None:
        if (plaintext := call('tls.decrypt', self._handle, data)) is None:
            self._plaintext.write_eof()
        else:
            self._plaintext.write(plaintext)

    def _send(self, plaintext: bytes | memoryview = b'', close: bool = False) -> None:
        if data := call('tls.encrypt', self._handle, plaintext, close):
            self._outgoing.write(data)

    def pending(self) -> int:
        return self._plaintext.pending

    def getpeercert(self, binary_form: bool = False) -> bytes | dict[str, object]:
        if not self._info:
            raise ValueError('handshake not done yet')
        leaf = self._info['certificates'][0]
        if binary_form:
            return base64.b64decode(leaf['raw'])
        if not self.context.verify_mode:
            return {}
        fields: dict[str, object] = {'version': 3, 'serialNumber': leaf['serial'], 'notBefore': leaf['notBefore'], 'notAfter': leaf['notAfter']}
        for party in 'subject', 'issuer':
            fields[party] = tuple(((name, leaf[party][short]),) for short, name in NAME_ATTRIBUTES.items() if short in leaf[party])
        if leaf['altNames']:
            fields['subjectAltName'] = tuple(tuple(name.split(':', 1)) for name in leaf['altNames'].split(', '))
        return fields

    def get_unverified_chain(self) -> list[Certificate] | None:
        return [Certificate(base64.b64decode(c['raw'])) for c in self._info['certificates']] if self._info else None

    def version(self) -> str | None:
        return self._info['version'] if self._info else None

    def cipher(self) -> tuple[str, str, int] | None:
        return (self._info['cipher'], self._info['version'], 128 if 'AES_128' in self._info['cipher'] else 256) if self._info else None

    def selected_alpn_protocol(self) -> str | None:
        return self._info and self._info['alpn'] or None

    def compression(self) -> None:
        return None

    def shared_ciphers(self) -> None:
        return None

    def get_channel_binding(self, kind: str) -> bytes:
        raise ValueError(f'{kind!r} channel binding type not implemented')

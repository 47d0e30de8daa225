"""The module _ssl, on which CPython's ssl module builds. The host runs the TLS protocol, for clients only."""
import base64
import os
from collections.abc import Callable
from typing import Any, NoReturn, Self

from .. import host
from . import tls_ciphers
from .tls_stream import *  # noqa: F403
from .tls_stream import MemoryBIO, SocketTransport, SSLError, Stream, protocol_error

# Libraries choose features by the version of OpenSSL, and urllib3 rejects other names.
OPENSSL_VERSION = "OpenSSL 3.0.0 compatible (Perigee, with Go's crypto/tls)"
OPENSSL_VERSION_INFO = _OPENSSL_API_VERSION = 3, 0, 0, 0, 0
OPENSSL_VERSION_NUMBER = 0x30000000
_DEFAULT_CIPHERS = 'DEFAULT'

HAS_SNI = HAS_ECDH = HAS_ALPN = HAS_TLSv1_2 = HAS_TLSv1_3 = True
HAS_NPN = HAS_SSLv2 = HAS_SSLv3 = HAS_TLSv1 = HAS_TLSv1_1 = HAS_PSK = HAS_PHA = False
CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED = range(3)
PROTOCOL_TLS, PROTOCOL_TLSv1, PROTOCOL_TLSv1_1, PROTOCOL_TLSv1_2, PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 2, 3, 4, 5, 16, 17
PROTO_MINIMUM_SUPPORTED, PROTO_MAXIMUM_SUPPORTED = -2, -1
PROTO_SSLv3, PROTO_TLSv1, PROTO_TLSv1_1, PROTO_TLSv1_2, PROTO_TLSv1_3 = range(0x300, 0x305)
OP_NO_SSLv3, OP_NO_TLSv1, OP_NO_TLSv1_2, OP_NO_TLSv1_1, OP_NO_TLSv1_3, OP_NO_RENEGOTIATION = (1 << bit for bit in range(25, 31))
OP_NO_SSLv2 = OP_SINGLE_DH_USE = OP_SINGLE_ECDH_USE = 0
OP_ALL, OP_LEGACY_SERVER_CONNECT, OP_IGNORE_UNEXPECTED_EOF = 0x80000050, 0x4, 0x80
OP_NO_TICKET, OP_NO_COMPRESSION, OP_CIPHER_SERVER_PREFERENCE = 0x4000, 0x20000, 0x400000
VERIFY_DEFAULT, VERIFY_CRL_CHECK_LEAF, VERIFY_CRL_CHECK_CHAIN = 0, 0x4, 0xc
VERIFY_X509_STRICT, VERIFY_X509_TRUSTED_FIRST, VERIFY_X509_PARTIAL_CHAIN = 0x20, 0x8000, 0x80000
ALERT_DESCRIPTION_CLOSE_NOTIFY, ALERT_DESCRIPTION_HANDSHAKE_FAILURE, ALERT_DESCRIPTION_INTERNAL_ERROR = 0, 40, 80
HOSTFLAG_NEVER_CHECK_SUBJECT = 0x20

PURPOSES = (
    (129, 'serverAuth', 'TLS Web Server Authentication', '1.3.6.1.5.5.7.3.1'),
    (130, 'clientAuth', 'TLS Web Client Authentication', '1.3.6.1.5.5.7.3.2'),
)
VERSIONS = ('TLSv1.2', PROTO_TLSv1_2, OP_NO_TLSv1_2), ('TLSv1.3', PROTO_TLSv1_3, OP_NO_TLSv1_3)
PEM_HEADER = '-----BEGIN CERTIFICATE-----'

# These files are copies of the public root certificates. The node's roots take their place.
PUBLIC_ROOTS = '/certifi/cacert.pem', '/botocore/cacert.pem', '/etc/ssl/certs/ca-certificates.crt', '/etc/pki/tls/certs/ca-bundle.crt'

RAND_bytes = os.urandom


def RAND_status() -> bool:
    return True


def RAND_add(data: object, entropy: float) -> None:
    """Does nothing, because the host's generator needs no seed."""


def txt2obj(key: str | int, name: bool = False) -> tuple[int, str, str, str]:
    for purpose in PURPOSES:
        if key in purpose:
            return purpose
    raise ValueError(f'unknown object {key!r}')


nid2obj = txt2obj


def get_default_verify_paths() -> tuple[str, str, str, str]:
    return 'SSL_CERT_FILE', '', 'SSL_CERT_DIR', ''


class SSLSession:
    """Exists for type checks. Sessions are never resumed."""


class Setting:
    """An integer attribute. ssl.SSLContext overrides these attributes and calls their descriptors directly."""

    def __init__(self, default: int) -> None:
        self.default = default

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name

    def __get__(self, context: Any, owner: object = None) -> Any:
        return self if context is None else context.__dict__.get(self.name, self.default)

    def __set__(self, context: Any, value: int) -> None:
        context.__dict__[self.name] = int(value)


class VerifyMode(Setting):
    def __set__(self, context: Any, value: int) -> None:
        if value not in (CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED):
            raise ValueError('invalid value for verify_mode')
        if value == CERT_NONE and context.check_hostname:
            raise ValueError('Cannot set verify_mode to CERT_NONE when check_hostname is enabled.')
        super().__set__(context, value)


class _SSLContext:
    protocol = Setting(PROTOCOL_TLS)
    options = Setting(OP_ALL | OP_NO_SSLv3 | OP_NO_COMPRESSION)
    minimum_version = Setting(PROTO_TLSv1_2)
    maximum_version = Setting(PROTO_MAXIMUM_SUPPORTED)
    verify_flags = Setting(VERIFY_X509_TRUSTED_FIRST)
    verify_mode = VerifyMode(CERT_NONE)
    post_handshake_auth = None
    _host_flags = HOSTFLAG_NEVER_CHECK_SUBJECT
    _check_hostname = _system_roots = False
    _authorities = _certificate = ''
    _key: object = None
    _ciphers = list(tls_ciphers.SUITES)
    _alpn: tuple[str, ...] = ()

    def __new__(cls, protocol: int) -> Self:
        self = super().__new__(cls)
        self.__dict__['protocol'] = int(protocol)
        self.check_hostname = protocol == PROTOCOL_TLS_CLIENT
        if PROTOCOL_TLSv1 <= protocol <= PROTOCOL_TLSv1_2:
            self.maximum_version = PROTO_TLSv1 + protocol - PROTOCOL_TLSv1
        return self

    @property
    def check_hostname(self) -> bool:
        return self._check_hostname

    @check_hostname.setter
    def check_hostname(self, check: bool) -> None:
        if check and self.verify_mode == CERT_NONE:
            self.verify_mode = CERT_REQUIRED
        self._check_hostname = bool(check)

    def set_default_verify_paths(self) -> None:
        if os.path.isfile(path := os.environ.get('SSL_CERT_FILE', '')):
            self.load_verify_locations(path)
        else:
            self._system_roots = True

    def load_verify_locations(self, cafile: str | None = None, capath: str | None = None, cadata: str | bytes | None = None) -> None:
        if cafile is None and capath is None and cadata is None:
            raise TypeError('cafile, capath and cadata cannot be all omitted')
        if cafile is not None and os.fsdecode(cafile).endswith(PUBLIC_ROOTS):
            self._system_roots = True
        elif cafile is not None:
            self._authorities += certificates(read_text(cafile))
        if capath is not None:
            # OpenSSL only reads the files that `openssl rehash` has named, such as 9d66eef0.0.
            for entry in os.scandir(os.fsdecode(capath)):
                if entry.name[8:9] == '.' and entry.name[9:].isdigit():
                    self._authorities += certificates(read_text(entry.path))
        if cadata is not None:
            self._authorities += certificates(cadata if isinstance(cadata, str) else der_to_pem(bytes(cadata)))

    def load_cert_chain(self, certfile: str, keyfile: str | None = None, password: Callable[[], str | bytes] | str | bytes | None = None) -> None:
        chain, key = certificates(read_text(certfile)), read_text(keyfile or certfile)
        if callable(password):
            password = password() if 'ENCRYPTED' in key else None
        try:
            self._certificate, self._key = chain, host.call('key.import', 'pem', key, password)
        except host.HostError as e:
            raise protocol_error('PEM_LIB', str(e)) from None

    def set_ciphers(self, ciphers: str) -> None:
        if not (selected := tls_ciphers.select(ciphers)):
            raise protocol_error('NO_CIPHER_MATCH', 'No cipher can be selected: use ECDHE with AES-GCM or ChaCha20, at security level 2 or lower')
        self._ciphers = selected

    def set_ecdh_curve(self, name: str) -> NoReturn:
        raise protocol_error('UNKNOWN_GROUP', 'the node selects the key exchange: remove the call to set_ecdh_curve')

    def _set_alpn_protocols(self, encoded: bytes) -> None:
        self._alpn = ()
        while encoded:
            self._alpn += encoded[1:1 + encoded[0]].decode(),
            encoded = encoded[1 + encoded[0]:]

    def perigee_customized(self) -> bool:
        """Reports whether the context verifies or authenticates differently from the node's HTTP client."""
        verifies = self.verify_mode != CERT_NONE and self._system_roots and not self.verify_flags & VERIFY_CRL_CHECK_LEAF
        restricted = len(self._versions()) < len(VERSIONS) or len(self._ciphers) < len(tls_ciphers.SUITES)
        return not verifies or restricted or bool(self._authorities or self._certificate)

    def _versions(self) -> list[str]:
        low, high = (PROTO_TLSv1_3 if v == PROTO_MAXIMUM_SUPPORTED else v for v in (self.minimum_version, self.maximum_version))
        return [name for name, version, disabled in VERSIONS if low <= version <= high and not self.options & disabled]

    def _host_options(self, server_hostname: str | None) -> dict[str, object]:
        """Returns the argument of the host operation tls.open."""
        if not (versions := self._versions()):
            raise protocol_error('NO_PROTOCOLS_AVAILABLE', 'only TLS 1.2 and TLS 1.3 are supported')
        if self.verify_flags & VERIFY_CRL_CHECK_LEAF:
            raise protocol_error('UNSUPPORTED', 'certificate revocation lists are not supported')
        if self.verify_mode != CERT_NONE and not self._system_roots and not self._authorities:
            raise protocol_error('CERTIFICATE_VERIFY_FAILED', 'the context trusts no certificate authority: call load_default_certs()')
        return {
            'serverName': server_hostname or '0.0.0.0',  # An IP address is not sent to the server.
            'anyName': not (self.check_hostname and server_hostname), 'insecure': self.verify_mode == CERT_NONE,
            'ca': self._authorities or None, 'systemRoots': self._system_roots, 'cert': self._certificate, 'key': self._key,
            'alpn': self._alpn, 'minVersion': versions[0], 'maxVersion': versions[-1], 'ciphers': self._ciphers,
        }

    def _wrap_socket(self, sock: Any, server_side: bool, server_hostname: str | None = None, **_: object) -> Stream:
        transport = SocketTransport(sock)
        return self._wrap_bio(transport, transport, server_side, server_hostname)

    def _wrap_bio(
        self, incoming: MemoryBIO | SocketTransport, outgoing: MemoryBIO | SocketTransport, server_side: bool,
        server_hostname: str | None = None, **_: object,
    ) -> Stream:
        if server_side or self.protocol == PROTOCOL_TLS_SERVER:
            raise SSLError('a function can only be a TLS client')
        return Stream(self, incoming, outgoing, server_hostname)


def read_text(path: str) -> str:
    with open(path, 'rb') as f:
        return f.read().decode('ascii', 'ignore')


def certificates(text: str) -> str:
    """Checks that a text contains certificates, and returns it in a form that can be concatenated."""
    if PEM_HEADER not in text:
        raise protocol_error('NO_CERTIFICATE_OR_CRL_FOUND', 'no certificate in PEM format found')
    return text[text.index(PEM_HEADER):] + '\n'


def der_to_pem(der: bytes) -> str:
    text = ''
    while der.startswith(b'\x30\x82'):  # A certificate is a SEQUENCE with a two-byte length.
        end = 4 + int.from_bytes(der[2:4])
        text += f'{PEM_HEADER}\n{base64.encodebytes(der[:end]).decode()}-----END CERTIFICATE-----\n'
        der = der[end:]
    return text

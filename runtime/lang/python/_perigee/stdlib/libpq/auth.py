"""Password authentication: in clear text, with MD5, and with SCRAM-SHA-256 (RFC 5802 and RFC 7677)."""
import hashlib
import hmac
import os
import stringprep
import unicodedata
from base64 import b64decode, b64encode

from psycopg.errors import OperationalError

from .conninfo import Options, encode
from .wire import INT32, message, string

OK, CLEARTEXT, MD5, SASL, SASL_CONTINUE, SASL_FINAL = 0, 3, 5, 10, 11, 12
METHODS = {OK: 'none', CLEARTEXT: 'password', MD5: 'md5', SASL: 'scram-sha-256'}  # the names in require_auth

# The hash functions of signature algorithms, by object identifier. RFC 5929 replaces MD5 and SHA-1 with SHA-256.
RSA, ECDSA = '2a864886f70d0101', '2a8648ce3d04'
SIGNATURE_HASHES = {
    RSA + '04': 'sha256', RSA + '05': 'sha256', RSA + '0b': 'sha256', RSA + '0c': 'sha384', RSA + '0d': 'sha512', RSA + '0e': 'sha224',
    ECDSA + '01': 'sha256', ECDSA + '0301': 'sha224', ECDSA + '0302': 'sha256', ECDSA + '0303': 'sha384', ECDSA + '0304': 'sha512',
}
PROHIBITED = [getattr(stringprep, f'in_table_{name}') for name in 'a1 c12 c21_c22 c3 c4 c5 c6 c7 c8 c9'.split()]


class Authentication:
    """Answers the server's requests during one connection attempt."""
    method = OK  # the server's first request
    expected: tuple[int, ...] = OK, CLEARTEXT, MD5, SASL  # the requests that may come next
    binding = b''  # the hash of the server's certificate, if the exchange is bound to it

    def __init__(self, options: Options, certificate: bytes | None) -> None:
        self.options, self.certificate, self.password = options, certificate, encode(options['password'])

    @property
    def done(self) -> bool:
        return not self.expected

    def respond(self, request: bytes) -> bytes:
        code, data = int.from_bytes(request[:4]), request[4:]
        if code not in self.expected:
            raise OperationalError(f'authentication method {code} not supported' if not self.method else f'unexpected authentication request {code}')
        if not self.method:
            self.method = code
            self.check_method()
        self.expected = () if code == OK else (code + 1,) if code in (SASL, SASL_CONTINUE) else (OK,)
        if code == CLEARTEXT:
            return message(b'p', string(self.password))
        if code == MD5:
            return message(b'p', string(md5(md5(self.password + encode(self.options['user']))[3:] + data)))
        if code == SASL:
            return self.begin_scram(data.split(b'\0'))
        if code == SASL_CONTINUE:
            return self.prove(data)
        if code == SASL_FINAL and not hmac.compare_digest(data, self.server_proof):
            raise OperationalError('incorrect server signature')
        return b''

    def check_method(self) -> None:
        name = METHODS[self.method]
        if required := self.options.get('require_auth'):
            listed, negated = required.split(','), required.startswith('!')
            if not set(listed) <= {'!' * negated + known for known in (*METHODS.values(), 'gss', 'sspi')}:
                raise OperationalError(f'invalid require_auth value: "{required}"')
            if ('!' * negated + name in listed) == negated:
                raise OperationalError(f'authentication method requirement "{required}" failed: server requested {name} authentication')
        if self.options['channel_binding'] == 'require' and self.method != SASL:
            raise OperationalError("channel binding required but not supported by server's authentication request")
        if self.method and not self.password:
            raise OperationalError('fe_sendauth: no password supplied')

    def begin_scram(self, offered: list[bytes]) -> bytes:
        mechanism, self.header, wish = b'SCRAM-SHA-256', b'n,,', self.options['channel_binding']
        if self.certificate and wish != 'disable':
            if mechanism + b'-PLUS' not in offered:
                self.header = b'y,,'  # A server that did offer binding then knows that its offer was removed.
            elif binding := certificate_hash(self.certificate):
                mechanism, self.header, self.binding = mechanism + b'-PLUS', b'p=tls-server-end-point,,', binding
        if wish == 'require' and not self.binding:
            raise OperationalError('channel binding is required, but ' + ('the server does not support it' if self.certificate else 'SSL not in use'))
        if mechanism not in offered:
            raise OperationalError("none of the server's SASL authentication mechanisms are supported")
        self.nonce = b64encode(os.urandom(18))
        first = self.header + b'n=,r=' + self.nonce
        return message(b'p', string(mechanism), INT32.pack(len(first)), first)

    def prove(self, challenge: bytes) -> bytes:
        fields = {part[:1]: part[2:] for part in challenge.split(b',')}
        if not fields[b'r'].startswith(self.nonce):
            raise OperationalError('invalid SCRAM response (nonce mismatch)')
        client_key, server_key = scram_keys(self.password, b64decode(fields[b's']), int(fields[b'i']))
        final = b'c=' + b64encode(self.header + self.binding) + b',r=' + fields[b'r']
        transcript = b','.join((b'n=,r=' + self.nonce, challenge, final))
        signature = hmac.digest(hashlib.sha256(client_key).digest(), transcript, 'sha256')
        self.server_proof = b'v=' + b64encode(hmac.digest(server_key, transcript, 'sha256'))
        return message(b'p', final, b',p=', b64encode(bytes(a ^ b for a, b in zip(client_key, signature))))


def md5(data: bytes) -> bytes:
    return b'md5' + hashlib.md5(data).hexdigest().encode()


def scram_keys(password: bytes, salt: bytes, iterations: int) -> tuple[bytes, bytes]:
    salted = hashlib.pbkdf2_hmac('sha256', saslprep(password), salt, iterations)
    return hmac.digest(salted, b'Client Key', 'sha256'), hmac.digest(salted, b'Server Key', 'sha256')


def scram_verifier(password: bytes, iterations: int) -> bytes:
    """Returns the form in which the server stores a password."""
    salt = os.urandom(16)
    client_key, server_key = scram_keys(password, salt, iterations)
    return b'SCRAM-SHA-256$%d:%b$%b:%b' % (iterations, b64encode(salt), b64encode(hashlib.sha256(client_key).digest()), b64encode(server_key))


def saslprep(password: bytes) -> bytes:
    """Normalizes a password (RFC 4013). PostgreSQL uses the original bytes if the profile rejects them."""
    if password.isascii():
        return password
    text = password.decode(errors='surrogateescape')
    text = ''.join(' ' if stringprep.in_table_c12(c) else '' if stringprep.in_table_b1(c) else c for c in text)
    right_to_left = [stringprep.in_table_d1(c) for c in text]
    mixed = any(right_to_left) and (any(map(stringprep.in_table_d2, text)) or not (right_to_left[0] and right_to_left[-1]))
    if not text or mixed or any(table(c) for c in text for table in PROHIBITED):
        return password
    return unicodedata.normalize('NFKC', text).encode()


def certificate_hash(der: bytes) -> bytes:
    """Returns the channel binding tls-server-end-point, or nothing if the signature algorithm names no hash function."""
    def element(at: int) -> tuple[int, int]:
        start = at + 2 + (der[at + 1] - 0x80 if der[at + 1] > 0x80 else 0)
        return start, start + (int.from_bytes(der[at + 2:start]) or der[at + 1])

    _, signed_end = element(element(0)[0])
    start, end = element(element(signed_end)[0])
    name = SIGNATURE_HASHES.get(der[start:end].hex())
    return hashlib.new(name, der).digest() if name else b''

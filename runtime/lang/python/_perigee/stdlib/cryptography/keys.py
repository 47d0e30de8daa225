"""RSA, elliptic curve, Ed25519 and X25519 keys, and the public keys of certificates."""
import base64
import contextlib
import importlib
import re
from typing import Any, NoReturn, Self

from ... import host
from ..kdf import call
from . import numbers
from .errors import error, unsupported
from .hashes import Hash, name_of

CURVES = {'secp256r1': 'P-256', 'secp384r1': 'P-384', 'secp521r1': 'P-521'}
FORMATS = {'PKCS8': 'pkcs8', 'SubjectPublicKeyInfo': 'spki', 'PKCS1': 'pkcs1', 'Raw': 'raw', 'UncompressedPoint': 'raw', 'CompressedPoint': 'raw'}
PEM = re.compile(rb'-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----', re.DOTALL)


class Key:
    def __init__(self, key: dict[str, Any]) -> None:
        self._key = key

    def _export(self, encoding: Any, format: Any, *encryption: object) -> bytes:
        formats = FORMATS | {'TraditionalOpenSSL': 'pkcs1' if self._key['kind'] == 'RSA' else 'sec1'}
        if format.name not in formats:
            raise unsupported(f'the key format {format.name}')
        if encoding.name not in (('Raw', 'X962') if formats[format.name] == 'raw' else ('PEM', 'DER')):
            raise ValueError(f'The format {format.name} is invalid with the encoding {encoding.name}')
        data = call('key.export', self._key, formats[format.name], encoding.name == 'PEM', *encryption)
        return data.encode() if isinstance(data, str) else bytes(data)

    def _integers(self, *names: str) -> list[int]:
        jwk = call('key.export', self._key, 'jwk')
        return [int.from_bytes(base64.urlsafe_b64decode(jwk[name] + '==')) for name in names]


class PublicKey(Key):
    def __eq__(self, other: object) -> bool:
        return isinstance(other, PublicKey) and self._key == other._key

    def public_bytes(self, encoding: Any, format: Any) -> bytes:
        data = self._export(encoding, format)
        return bytes([2 + data[-1] % 2]) + data[1:1 + len(data) // 2] if format.name == 'CompressedPoint' else data

    def public_bytes_raw(self) -> bytes:
        return bytes(call('key.export', self._key, 'raw'))

    def _verify(self, signature: bytes, data: bytes, options: dict[str, object]) -> None:
        if not call('key.verify', self._key, memoryview(data), options, memoryview(signature)):
            raise error('InvalidSignature')


class PrivateKey(Key):
    def public_key(self) -> Any:
        return wrap(call('key.public', self._key))

    def private_bytes(self, encoding: Any, format: Any, encryption_algorithm: Any) -> bytes:
        if type(encryption_algorithm).__name__ == 'NoEncryption':
            return self._export(encoding, format)
        return self._export(encoding, format, 'aes-256-cbc', encryption_algorithm.password)

    def private_bytes_raw(self) -> bytes:
        return bytes(call('key.export', self._key, 'raw'))

    def _sign(self, data: bytes, options: dict[str, object]) -> bytes:
        return bytes(call('key.sign', self._key, memoryview(data), options))


def hashed(data: bytes, algorithm: Any) -> tuple[bytes, dict[str, object]]:
    """Returns the input and the options of a signature."""
    if type(algorithm).__name__ != 'Prehashed':
        return Hash.hash(algorithm, data), {'hash': algorithm.name}
    if len(data) != algorithm.digest_size:
        raise ValueError("The provided data must be the same length as the hash algorithm's digest size.")
    return data, {'hash': name_of(algorithm._algorithm)}


class RSAKey(Key):
    @property
    def key_size(self) -> int:
        return int(self._key['bits'])

    def _padded(self, data: bytes, padding: Any, algorithm: Any) -> tuple[bytes, dict[str, object]]:
        digest, options = hashed(data, algorithm)
        if padding.name == 'EMSA-PKCS1-v1_5':
            return digest, options
        if padding.name != 'EMSA-PSS' or padding._mgf._algorithm.name != options['hash']:
            raise unsupported(f'signatures with {padding.name} and this mask generation function')
        lengths = {padding.AUTO: None, padding.DIGEST_LENGTH: len(digest), padding.MAX_LENGTH: (self.key_size + 6) // 8 - len(digest) - 2}
        return digest, options | {'pss': True, 'saltLength': lengths.get(padding._salt_length, padding._salt_length)}


def oaep(padding: Any) -> tuple[str, bytes]:
    if padding.name != 'EME-OAEP' or padding._mgf._algorithm.name != padding._algorithm.name:
        raise unsupported(f'this use of the RSA padding {padding.name}')
    return name_of(padding._algorithm), padding._label or b''


class RSAPublicKey(RSAKey, PublicKey):
    def verify(self, signature: bytes, data: bytes, padding: Any, algorithm: Any) -> None:
        self._verify(signature, *self._padded(data, padding, algorithm))

    def encrypt(self, plaintext: bytes, padding: Any) -> bytes:
        return bytes(call('key.encrypt', self._key, memoryview(plaintext), *(() if padding.name == 'EMSA-PKCS1-v1_5' else oaep(padding))))

    def public_numbers(self) -> 'numbers.RSAPublicNumbers':
        return numbers.RSAPublicNumbers(*self._integers('e', 'n'))


class RSAPrivateKey(RSAKey, PrivateKey):
    def sign(self, data: bytes, padding: Any, algorithm: Any) -> bytes:
        return self._sign(*self._padded(data, padding, algorithm))

    def decrypt(self, ciphertext: bytes, padding: Any) -> bytes:
        return bytes(call('key.decrypt', self._key, memoryview(ciphertext), *oaep(padding)))

    def private_numbers(self) -> 'numbers.RSAPrivateNumbers':
        p, q, d, dp, dq, qi, e, n = self._integers('p', 'q', 'd', 'dp', 'dq', 'qi', 'e', 'n')
        return numbers.RSAPrivateNumbers(p, q, d, dp, dq, qi, numbers.RSAPublicNumbers(e, n))


class ECKey(Key):
    @property
    def key_size(self) -> int:
        return int(self._key['kind'].removeprefix('P-'))

    @property
    def curve(self) -> Any:
        return getattr(importlib.import_module('cryptography.hazmat.primitives.asymmetric.ec'), f'SECP{self.key_size}R1')()


class ECPublicKey(ECKey, PublicKey):
    def verify(self, signature: bytes, data: bytes, signature_algorithm: Any) -> None:
        self._verify(signature, *hashed(data, signature_algorithm.algorithm))

    def public_numbers(self) -> 'numbers.ECPublicNumbers':
        x, y = self._integers('x', 'y')
        return numbers.ECPublicNumbers(x, y, self.curve)


class ECPrivateKey(ECKey, PrivateKey):
    def sign(self, data: bytes, signature_algorithm: Any) -> bytes:
        return self._sign(*hashed(data, signature_algorithm.algorithm))

    def exchange(self, algorithm: object, peer_public_key: ECPublicKey) -> bytes:
        return bytes(call('key.agree', self._key, peer_public_key._key))

    def private_numbers(self) -> 'numbers.ECPrivateNumbers':
        return numbers.ECPrivateNumbers(self._integers('d')[0], self.public_key().public_numbers())


class Ed25519PublicKey(PublicKey):
    def verify(self, signature: bytes, data: bytes) -> None:
        self._verify(signature, data, {})


class Ed25519PrivateKey(PrivateKey):
    def sign(self, data: bytes) -> bytes:
        return self._sign(data, {})


class X25519PublicKey(PublicKey):
    """The peer's key in a key exchange."""


class X25519PrivateKey(PrivateKey):
    def exchange(self, peer_public_key: X25519PublicKey) -> bytes:
        return bytes(call('key.agree', self._key, peer_public_key._key))


class Certificate:
    """An X.509 certificate as a container for a public key, which is how identity providers publish theirs."""

    def __init__(self, data: bytes, backend: object = None) -> None:
        self._public_key = load('certificate', memoryview(data))

    @classmethod
    def from_pem(cls, data: bytes, backend: object = None) -> Self:
        return cls(pem_contents(data, b'CERTIFICATE'))

    def public_key(self) -> Key:
        return self._public_key

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(str(unsupported(f'Certificate.{name}')))


CLASSES: dict[str, tuple[type[Key], type[Key]]] = {
    'RSA': (RSAPublicKey, RSAPrivateKey), 'Ed25519': (Ed25519PublicKey, Ed25519PrivateKey), 'X25519': (X25519PublicKey, X25519PrivateKey),
    **dict.fromkeys(CURVES.values(), (ECPublicKey, ECPrivateKey)),
}


def wrap(key: dict[str, Any]) -> Key:
    return CLASSES[key['kind']][int(key['private'])](key)


def kind_of(curve: Any) -> str:
    if curve.name not in CURVES:
        raise unsupported(f'the curve {curve.name}')
    return CURVES[curve.name]


def generate(kind: str, *parameters: int) -> Key:
    return wrap(call('key.generate', kind, *parameters))


def load(format: str, *args: object) -> Key:
    try:
        return wrap(host.call('key.import', format, *args))
    except host.HostError as e:
        if e.code == 'ERR_NOT_SUPPORTED':
            raise error('UnsupportedAlgorithm', str(e)) from None
        raise (TypeError if e.code == 'ERR_MISSING_PASSPHRASE' else ValueError)(str(e)) from None


def constructors(kind: str) -> dict[str, object]:
    return {
        'generate_key': lambda: generate(kind),
        'from_private_bytes': lambda data: load('raw-private', memoryview(data), kind),
        'from_public_bytes': lambda data: load('raw', memoryview(data), kind),
    }


def pem_contents(data: bytes, label: bytes) -> bytes:
    for found, contents in PEM.findall(data):
        if b'DEK-Info' in contents:
            raise unsupported('key encryption other than PKCS #8')
        if found.endswith(label):
            return base64.b64decode(contents)
    raise ValueError(f'Unable to load PEM file: it contains no {label.decode()}')


def load_der(kind: type[Key], formats: tuple[str, ...], data: bytes, password: bytes | None = None) -> Key:
    for format in formats:
        with contextlib.suppress(ValueError):
            if isinstance(key := load(format, memoryview(data), password), kind):
                return key
    raise ValueError('Could not deserialize key data: the format or the password is wrong, or the key is not RSA, P-256, P-384, P-521, Ed25519 or X25519')


def load_der_private_key(data: bytes, password: bytes | None, backend: object = None, *, unsafe_skip_rsa_key_validation: bool = False) -> Key:
    return load_der(PrivateKey, ('pkcs8', 'pkcs1', 'sec1'), data, password)


def load_pem_private_key(data: bytes, password: bytes | None, backend: object = None, *, unsafe_skip_rsa_key_validation: bool = False) -> Key:
    return load_der_private_key(pem_contents(data, b'PRIVATE KEY'), password)


def load_der_public_key(data: bytes, backend: object = None) -> Key:
    return load_der(PublicKey, ('spki', 'pkcs1'), data)


def load_pem_public_key(data: bytes, backend: object = None) -> Key:
    return load_der_public_key(pem_contents(data, b'PUBLIC KEY'))

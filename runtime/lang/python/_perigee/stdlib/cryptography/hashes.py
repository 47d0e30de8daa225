"""Hashes, HMAC and key derivation."""
import copy
import hmac
from typing import Any, Self

from ..kdf import call
from .errors import error, unsupported

NAMES = frozenset(call('hash.names'))


def supported(algorithm: Any) -> bool:
    return algorithm.name in NAMES


def name_of(algorithm: Any) -> str:
    if not supported(algorithm):
        raise unsupported(f'the hash {algorithm.name}')
    return str(algorithm.name)


class Context:
    """An operation that cannot be used after it has been finalized."""
    _finalized = False

    def _use(self, finalize: bool = False) -> None:
        if self._finalized:
            raise error('AlreadyFinalized', 'Context was already finalized.')
        self._finalized = finalize


class Hash(Context):
    _key: bytes | None = None
    _state: bytes | None = None

    def __init__(self, algorithm: Any, backend: object = None) -> None:
        self.algorithm, self._name = algorithm, name_of(algorithm)

    def update(self, data: bytes) -> None:
        self._use()
        self._state = call('hash.update', self._name, memoryview(data), self._key, self._state)

    def copy(self) -> Self:
        self._use()
        return copy.copy(self)

    def finalize(self) -> bytes:
        self._use(finalize=True)
        return bytes(call('hash.digest', self._name, b'', self._key, self._state))

    @staticmethod
    def hash(algorithm: Any, data: bytes) -> bytes:
        return bytes(call('hash.digest', name_of(algorithm), memoryview(data)))


class HMAC(Hash):
    def __init__(self, key: bytes, algorithm: Any, backend: object = None) -> None:
        super().__init__(algorithm)
        self._key = bytes(memoryview(key))

    def verify(self, signature: bytes) -> None:
        if not hmac.compare_digest(self.finalize(), signature):
            raise error('InvalidSignature', 'Signature did not match digest.')


class KDF(Context):
    """A host operation whose arguments surround the key material."""
    _before: tuple[Any, ...]
    _after: tuple[object, ...]

    def derive(self, key_material: bytes) -> bytes:
        self._use(finalize=True)
        return bytes(call(self._before[0], *self._before[1:], memoryview(key_material), *self._after))

    def verify(self, key_material: bytes, expected_key: bytes) -> None:
        if not hmac.compare_digest(self.derive(key_material), expected_key):
            raise error('InvalidKey', 'Keys do not match.')


class PBKDF2HMAC(KDF):
    def __init__(self, algorithm: Any, length: int, salt: bytes, iterations: int, backend: object = None) -> None:
        self._before, self._after = ('kdf.pbkdf2', name_of(algorithm)), (salt, iterations, length)


class HKDF(KDF):
    def __init__(self, algorithm: Any, length: int, salt: bytes | None, info: bytes | None, backend: object = None) -> None:
        self._before, self._after = ('kdf.hkdf', name_of(algorithm)), (salt or b'', info or b'', length)


class Scrypt(KDF):
    def __init__(self, salt: bytes, length: int, n: int, r: int, p: int, backend: object = None) -> None:
        self._before, self._after = ('kdf.scrypt',), (salt, n, r, p, length)


def derive_pbkdf2(key_material: bytes, algorithm: Any, salt: bytes, iterations: int, length: int) -> bytes:
    return PBKDF2HMAC(algorithm, length, salt, iterations).derive(key_material)


def derive_scrypt(key_material: bytes, salt: bytes, n: int, r: int, p: int, max_mem: int, length: int) -> bytes:
    return Scrypt(salt, length, n, r, p).derive(key_material)

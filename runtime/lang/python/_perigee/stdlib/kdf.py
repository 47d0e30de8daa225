"""The key derivation functions of hashlib, which CPython only has with OpenSSL."""
import hashlib
from typing import Any

from .. import host


def call(op: str, *args: object) -> Any:
    """Runs a cryptographic host operation, and raises the exceptions that Python's libraries use."""
    try:
        return host.call(op, *args)
    except host.HostError as e:
        raise (MemoryError if e.code == 'ERR_MEMORY_ALLOCATION_FAILED' else ValueError)(str(e)) from None


def pbkdf2_hmac(hash_name: str, password: bytes, salt: bytes, iterations: int, dklen: int | None = None) -> bytes:
    name = hash_name.lower().replace('_', '-').replace('sha-', 'sha')
    if dklen is None:
        dklen = len(call('hash.digest', name, b''))
    if dklen < 1:
        raise ValueError('key length must be greater than 0.')
    return bytes(call('kdf.pbkdf2', name, memoryview(password), memoryview(salt), iterations, dklen))


def scrypt(password: bytes, *, salt: bytes, n: int, r: int, p: int, maxmem: int = 0, dklen: int = 64) -> bytes:
    if 128 * r * (n + p + 2) > (maxmem or 32 << 20):  # OpenSSL's formula and default
        raise ValueError('memory limit exceeded: raise maxmem')
    if dklen < 1:
        raise ValueError('dklen must be greater than 0')
    return bytes(call('kdf.scrypt', memoryview(password), memoryview(salt), n, r, p, dklen))


def install() -> None:
    vars(hashlib).update(pbkdf2_hmac=pbkdf2_hmac, scrypt=scrypt)

"""The module argon2.low_level of the package argon2-cffi."""
import base64
import enum
import hmac
import re

from argon2.exceptions import HashingError, VerificationError, VerifyMismatchError

from .kdf import call

ARGON2_VERSION = 19
MIN_SALT = 8
ENCODED = re.compile(rb'\$(\w+)(?:\$v=(\d+))?\$m=(\d+),t=(\d+),p=(\d+)\$([A-Za-z0-9+/]+)\$([A-Za-z0-9+/]+)')


class Type(enum.Enum):
    D = 0
    I = 1  # noqa: E741
    ID = 2


def variant(type: Type) -> str:
    return 'argon2' + type.name.lower()


def hash_secret_raw(
    secret: bytes, salt: bytes, time_cost: int, memory_cost: int, parallelism: int, hash_len: int, type: Type, version: int = ARGON2_VERSION,
) -> bytes:
    # Callers take a VerificationError for a wrong password, so a limit of the host raises another exception.
    if version != ARGON2_VERSION:
        raise HashingError(f'Argon2 version {version} is not supported: use version {ARGON2_VERSION}')
    if len(salt) < MIN_SALT:
        raise HashingError('Salt is too short')
    try:
        return bytes(call('kdf.argon2', variant(type), memoryview(secret), memoryview(salt), time_cost, memory_cost, parallelism, hash_len))
    except ValueError as e:
        raise HashingError(str(e)) from None


def hash_secret(
    secret: bytes, salt: bytes, time_cost: int, memory_cost: int, parallelism: int, hash_len: int, type: Type, version: int = ARGON2_VERSION,
) -> bytes:
    digest = hash_secret_raw(secret, salt, time_cost, memory_cost, parallelism, hash_len, type, version)
    parameters = f'${variant(type)}$v={version}$m={memory_cost},t={time_cost},p={parallelism}'.encode()
    return b'$'.join([parameters, *(base64.b64encode(part).rstrip(b'=') for part in (salt, digest))])


def verify_secret(hash: bytes, secret: bytes, type: Type) -> bool:
    parts = ENCODED.fullmatch(hash)
    if not parts or parts[1].decode() != variant(type) or 1 in (len(parts[6]) % 4, len(parts[7]) % 4):
        raise VerificationError('Decoding failed')
    version, memory, passes, lanes = map(int, parts.groups(b'16')[1:5])
    salt, digest = (base64.b64decode(part + b'==') for part in parts.group(6, 7))
    if not hmac.compare_digest(digest, hash_secret_raw(secret, salt, passes, memory, lanes, len(digest), type, version)):
        raise VerifyMismatchError('The password does not match the supplied hash')
    return True

"""Fernet tokens: a version byte, a timestamp, an IV, AES-128-CBC ciphertext and an HMAC-SHA256."""
import base64
import hmac
import os
import struct
import time
from collections.abc import Iterable

from ..kdf import call
from .errors import error

VERSION = 0x80
HEADER = struct.Struct('>BQ16s')
MAC_SIZE = 32
MAX_CLOCK_SKEW = 60


class Tokens:
    """Encrypts with the first of its keys and decrypts with any of them."""
    _keys: list[tuple[bytes, bytes]]  # for signing and for encryption

    def encrypt(self, data: bytes) -> bytes:
        return self.encrypt_at_time(data, int(time.time()))

    def encrypt_at_time(self, data: bytes, current_time: int) -> bytes:
        (signing, encryption), iv = self._keys[0], os.urandom(16)
        body = HEADER.pack(VERSION, current_time, iv) + call('cipher.blocks', 'cbc', encryption, iv, memoryview(data), True, True)
        return base64.urlsafe_b64encode(body + call('hash.digest', 'sha256', body, signing))

    def decrypt(self, token: bytes | str, ttl: int | None = None) -> bytes:
        return self._open(token)[0] if ttl is None else self.decrypt_at_time(token, ttl, int(time.time()))

    def decrypt_at_time(self, token: bytes | str, ttl: int, current_time: int) -> bytes:
        data, created = self._open(token)
        if not current_time - ttl <= created <= current_time + MAX_CLOCK_SKEW:
            raise error('InvalidToken', module='fernet')
        return data

    def extract_timestamp(self, token: bytes | str) -> int:
        return self._open(token)[1]

    def _open(self, token: bytes | str) -> tuple[bytes, int]:
        try:
            raw = base64.urlsafe_b64decode(token)
            body, mac = raw[:-MAC_SIZE], raw[-MAC_SIZE:]
            version, created, iv = HEADER.unpack_from(body)
            for signing, encryption in self._keys:
                if version == VERSION and hmac.compare_digest(mac, call('hash.digest', 'sha256', body, signing)):
                    return call('cipher.blocks', 'cbc', encryption, iv, body[HEADER.size:], False, True), created
        except (ValueError, struct.error):
            pass
        raise error('InvalidToken', module='fernet')


class Fernet(Tokens):
    def __init__(self, key: bytes | str, backend: object = None) -> None:
        if len(raw := base64.urlsafe_b64decode(key)) != 32:
            raise ValueError('Fernet key must be 32 url-safe base64-encoded bytes.')
        self._keys = [(raw[:16], raw[16:])]

    @staticmethod
    def generate_key() -> bytes:
        return base64.urlsafe_b64encode(os.urandom(32))


class MultiFernet(Tokens):
    def __init__(self, fernets: Iterable[Fernet]) -> None:
        self._keys = [fernet._keys[0] for fernet in fernets]
        if not self._keys:
            raise ValueError('MultiFernet requires at least one Fernet instance')

    def rotate(self, msg: bytes | str) -> bytes:
        return self.encrypt_at_time(*self._open(msg))

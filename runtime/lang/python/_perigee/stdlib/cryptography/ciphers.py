"""AES, ChaCha20-Poly1305 and PKCS #7 padding."""
import hmac
import os
from typing import Any

from ..kdf import call
from .errors import error, unsupported
from .hashes import Context

BLOCK = TAG = 16


class AEAD:
    _mode: str
    _key_sizes: tuple[int, ...]
    _nonce_sizes: range

    def __init__(self, key: bytes) -> None:
        if len(key) * 8 not in self._key_sizes:
            raise ValueError(f'{type(self).__name__} key must be {" or ".join(map(str, self._key_sizes))} bits.')
        self._key = bytes(memoryview(key))

    @classmethod
    def generate_key(cls, bit_length: int = 256) -> bytes:
        return cls(os.urandom(bit_length // 8))._key

    def encrypt(self, nonce: bytes, data: bytes, associated_data: bytes | None) -> bytes:
        return bytes(call('cipher.seal', *self._arguments(nonce, data, associated_data)))

    def decrypt(self, nonce: bytes, data: bytes, associated_data: bytes | None) -> bytes:
        return open_sealed(*self._arguments(nonce, data, associated_data))

    def _arguments(self, nonce: bytes, data: bytes, associated_data: bytes | None) -> tuple[object, ...]:
        if len(nonce) not in self._nonce_sizes:
            raise ValueError(f'Nonce must be between {self._nonce_sizes[0]} and {self._nonce_sizes[-1]} bytes')
        return self._mode, self._key, memoryview(nonce), memoryview(data), associated_data or b'', TAG


class AESGCM(AEAD):
    _mode, _key_sizes, _nonce_sizes = 'gcm', (128, 192, 256), range(8, 129)


class ChaCha20Poly1305(AEAD):
    _mode, _key_sizes, _nonce_sizes = 'chacha20-poly1305', (256,), range(12, 13)


def open_sealed(*args: object) -> bytes:
    try:
        return bytes(call('cipher.open', *args))
    except ValueError:
        raise error('InvalidTag') from None


class Buffered(Context):
    """An operation that processes whole blocks."""
    _rest = b''

    def __init__(self, block_size: int) -> None:
        self._size = block_size // 8

    def _blocks(self, data: bytes, keep: int = 0) -> bytes:
        self._use()
        data = self._rest + data
        end = max(0, len(data) // self._size - keep) * self._size
        self._rest = data[end:]
        return data[:end]


class Padder(Buffered):
    def update(self, data: bytes) -> bytes:
        return self._blocks(data)

    def finalize(self) -> bytes:
        self._use(finalize=True)
        missing = self._size - len(self._rest)
        return self._rest + bytes([missing]) * missing


class Unpadder(Buffered):
    def update(self, data: bytes) -> bytes:
        return self._blocks(data, keep=1)

    def finalize(self) -> bytes:
        self._use(finalize=True)
        if len(self._rest) != self._size or not is_padded(self._rest):
            raise ValueError('Invalid padding bytes.')
        return self._rest[:-self._rest[-1]]


def is_padded(block: bytes) -> bool:
    return hmac.compare_digest(block[-block[-1]:], block[-1:] * block[-1])


class BlockContext(Buffered):
    """AES in the modes CBC, ECB and CTR."""

    def __init__(self, key: bytes, mode: Any, encrypt: bool) -> None:
        super().__init__(8 if mode.name == 'CTR' else 8 * BLOCK)
        self._key, self._mode, self._encrypt, self._offset = key, mode.name.lower(), encrypt, 0
        self._iv = getattr(mode, 'nonce' if mode.name == 'CTR' else 'initialization_vector', b'')

    def update(self, data: bytes) -> bytes:
        if not (data := self._blocks(data)):
            return b''
        if self._mode == 'ctr':
            output = bytes(call('cipher.xor', 'ctr', self._key, self._iv, data, self._offset, 8 * BLOCK))
            self._offset += len(data)
            return output
        output = bytes(call('cipher.blocks', self._mode, self._key, self._iv, data, self._encrypt, False))
        if self._mode == 'cbc':
            self._iv = (output if self._encrypt else data)[-BLOCK:]
        return output

    def finalize(self) -> bytes:
        self._use(finalize=True)
        if self._rest:
            raise ValueError('The length of the provided data is not a multiple of the block length.')
        return b''


class GCMContext(Context):
    """AES-GCM in parts. The host authenticates whole messages, so the input is kept until the end."""

    def __init__(self, key: bytes, mode: Any, encrypt: bool) -> None:
        self._cipher, self._mode, self._encrypt = ('gcm', key, mode.initialization_vector), mode, encrypt
        self._input, self._additional = bytearray(), bytearray()

    def authenticate_additional_data(self, data: bytes) -> None:
        self._use()
        if self._input:
            raise error('AlreadyUpdated', 'Update has been called on this context.')
        self._additional += data

    def update(self, data: bytes) -> bytes:
        self._use()
        output = bytes(call('cipher.xor', *self._cipher, memoryview(data), len(self._input)))
        self._input += data
        return output

    def finalize(self) -> bytes:
        if not self._encrypt:
            return self.finalize_with_tag(self._mode.tag or b'')
        self._use(finalize=True)
        self.tag = call('cipher.seal', *self._cipher, self._input, self._additional, TAG)[-TAG:]
        return b''

    def finalize_with_tag(self, tag: bytes) -> bytes:
        if not self._mode._min_tag_length <= len(tag) <= TAG:
            raise ValueError(f'Authentication tag must be provided and have {self._mode._min_tag_length} to {TAG} bytes.')
        self._use(finalize=True)
        open_sealed(*self._cipher, self._input + tag, self._additional, len(tag))
        return b''


def supported(algorithm: Any, mode: Any) -> bool:
    return algorithm.name == 'AES' and mode is not None and mode.name in ('CBC', 'ECB', 'CTR', 'GCM')


def encryptor(algorithm: Any, mode: Any, encrypt: bool = True) -> Context:
    if not supported(algorithm, mode):
        raise unsupported(f'the cipher {algorithm.name} in the mode {mode and mode.name}')
    return (GCMContext if mode.name == 'GCM' else BlockContext)(algorithm.key, mode, encrypt)


def decryptor(algorithm: Any, mode: Any) -> Context:
    return encryptor(algorithm, mode, encrypt=False)

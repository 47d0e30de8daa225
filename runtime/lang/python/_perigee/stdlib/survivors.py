"""Searches the live objects for random values that a warm-up request has drawn."""
import binascii
import gc
from collections.abc import Collection

# A version 4 UUID has this many random bytes before its version. They make eight characters of Base64.
PREFIX_BYTES = 6
BATCH = 4096  # objects per call of gc.get_referents
URL_SAFE = bytes.maketrans(b'+/', b'-_')


def find(reversed_prefixes: Collection[bytes]) -> list[bytes]:
    """Returns the reversed prefixes whose values exist as bytes, as an integer, or in hexadecimal, UUID or Base64 form."""
    if not reversed_prefixes:
        return []
    heap = live_values()
    return [prefix for prefix in reversed_prefixes if any(form in heap for form in encodings(prefix[::-1]))]


def encodings(prefix: bytes) -> set[bytes]:
    digits, base64 = binascii.hexlify(prefix), binascii.b2a_base64(prefix, newline=False)
    return {prefix, digits, digits.upper(), digits[:8] + b'-' + digits[8:], base64, base64.translate(URL_SAFE)}


def live_values() -> bytes:
    """Returns the concatenation of all strings, bytes and large integers that other objects refer to."""
    gc.collect()
    texts: set[str] = set()
    data: list[bytes | bytearray] = []
    pending = gc.get_objects()
    while pending:
        batch = pending[-BATCH:]
        del pending[-BATCH:]
        for value in gc.get_referents(*batch):
            # isinstance would read __class__, which makes a lazy proxy create its target.
            if type(value) is str:
                texts.add(value)
            elif type(value) is bytes or type(value) is bytearray:
                data.append(value)
            elif type(value) is int and value >> 48 > 0:
                data.append(bytes(PREFIX_BYTES) + value.to_bytes((value.bit_length() + 7) // 8))
            elif type(value) is tuple and not gc.is_tracked(value):
                pending.append(value)
    return b''.join(data) + ''.join(texts).encode(errors='surrogatepass')

"""Keys and signatures as integers. The host takes the integers of a key in the form of a JSON Web Key."""
import base64
import dataclasses
from typing import Any

from . import keys

DER_INTEGER, DER_SEQUENCE, DER_LONG_LENGTH = 0x02, 0x30, 0x81


def to_bytes(value: int) -> bytes:
    return value.to_bytes((value.bit_length() + 7) // 8)


def from_jwk(**fields: int | str) -> Any:
    return keys.load('jwk', {k: base64.urlsafe_b64encode(to_bytes(v)).decode() if isinstance(v, int) else v for k, v in fields.items()})


@dataclasses.dataclass(frozen=True)
class RSAPublicNumbers:
    e: int
    n: int

    def public_key(self, backend: object = None) -> Any:
        return from_jwk(kty='RSA', e=self.e, n=self.n)


@dataclasses.dataclass(frozen=True, repr=False)
class RSAPrivateNumbers:
    p: int
    q: int
    d: int
    dmp1: int
    dmq1: int
    iqmp: int
    public_numbers: RSAPublicNumbers

    def private_key(self, backend: object = None, *, unsafe_skip_rsa_key_validation: bool = False) -> Any:
        return from_jwk(kty='RSA', e=self.public_numbers.e, n=self.public_numbers.n, d=self.d, p=self.p, q=self.q)


@dataclasses.dataclass(frozen=True)
class ECPublicNumbers:
    x: int
    y: int
    curve: Any = dataclasses.field(compare=False)

    def public_key(self, backend: object = None) -> Any:
        return from_jwk(kty='EC', crv=keys.kind_of(self.curve), x=self.x, y=self.y)


@dataclasses.dataclass(frozen=True, repr=False)
class ECPrivateNumbers:
    private_value: int
    public_numbers: ECPublicNumbers

    def private_key(self, backend: object = None) -> Any:
        public = self.public_numbers
        return from_jwk(kty='EC', crv=keys.kind_of(public.curve), x=public.x, y=public.y, d=self.private_value)


def encode_signature(r: int, s: int) -> bytes:
    if r < 0 or s < 0:
        raise ValueError('Negative integers are not supported')
    return der(DER_SEQUENCE, b''.join(der(DER_INTEGER, n.to_bytes(n.bit_length() // 8 + 1)) for n in (r, s)))


def decode_signature(data: bytes) -> tuple[int, int]:
    if len(data) >= 8:
        body = data[3 if data[1] == DER_LONG_LENGTH else 2:]
        r, s = int.from_bytes(body[2:2 + body[1]]), int.from_bytes(body[4 + body[1]:])
        if encode_signature(r, s) == data:  # DER has only one encoding for each value.
            return r, s
    raise ValueError('Invalid DER signature')


def der(tag: int, body: bytes) -> bytes:
    return bytes([tag, len(body)] if len(body) < 0x80 else [tag, DER_LONG_LENGTH, len(body)]) + body

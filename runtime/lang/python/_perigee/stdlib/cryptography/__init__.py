"""The native module of the package cryptography, as far as the host services cover it.

The package's own Python files run unchanged. They refer to every native class when they are imported, so a missing
feature is a placeholder that raises UnsupportedAlgorithm when it is used.
"""
import dataclasses
import enum
from typing import Any

from . import ciphers, fernet_tokens, hashes, keys, numbers
from .errors import namespace, placeholder

Encoding = enum.Enum('Encoding', 'PEM DER OpenSSH Raw X962 SMIME')
PrivateFormat = enum.Enum('PrivateFormat', 'PKCS8 TraditionalOpenSSL Raw OpenSSH PKCS12')
PublicFormat = enum.Enum('PublicFormat', 'SubjectPublicKeyInfo PKCS1 OpenSSH Raw CompressedPoint UncompressedPoint')
PKCS7PaddingContext, PKCS7UnpaddingContext = ciphers.Padder, ciphers.Unpadder
check_pkcs7_padding = ciphers.is_padded
_oid_names = dict


@dataclasses.dataclass(frozen=True)
class ObjectIdentifier:
    dotted_string: str


asn1 = namespace('asn1', encode_dss_signature=numbers.encode_signature, decode_dss_signature=numbers.decode_signature)
fernet = namespace('fernet', Fernet=fernet_tokens.Fernet, MultiFernet=fernet_tokens.MultiFernet)
x509 = namespace(
    'x509', Certificate=keys.Certificate, load_pem_x509_certificate=keys.Certificate.from_pem, load_der_x509_certificate=keys.Certificate,
)
openssl = namespace(
    'openssl',
    is_fips_enabled=lambda: False,
    aead=namespace('aead', AESGCM=ciphers.AESGCM, ChaCha20Poly1305=ciphers.ChaCha20Poly1305),
    ciphers=namespace(
        'ciphers', CipherContext=ciphers.BlockContext, AEADEncryptionContext=ciphers.GCMContext, AEADDecryptionContext=ciphers.GCMContext,
        cipher_supported=ciphers.supported, create_encryption_ctx=ciphers.encryptor, create_decryption_ctx=ciphers.decryptor,
    ),
    hashes=namespace('hashes', Hash=hashes.Hash, hash_supported=hashes.supported),
    hmac=namespace('hmac', HMAC=hashes.HMAC),
    kdf=namespace(
        'kdf', PBKDF2HMAC=hashes.PBKDF2HMAC, HKDF=hashes.HKDF, Scrypt=hashes.Scrypt,
        derive_pbkdf2_hmac=hashes.derive_pbkdf2, derive_scrypt=hashes.derive_scrypt,
    ),
    keys=namespace(
        'keys', load_pem_private_key=keys.load_pem_private_key, load_der_private_key=keys.load_der_private_key,
        load_pem_public_key=keys.load_pem_public_key, load_der_public_key=keys.load_der_public_key,
    ),
    rsa=namespace(
        'rsa', RSAPrivateKey=keys.RSAPrivateKey, RSAPublicKey=keys.RSAPublicKey,
        RSAPrivateNumbers=numbers.RSAPrivateNumbers, RSAPublicNumbers=numbers.RSAPublicNumbers,
        generate_private_key=lambda public_exponent, key_size: keys.generate('RSA', key_size, public_exponent),
    ),
    ec=namespace(
        'ec', ECPrivateKey=keys.ECPrivateKey, ECPublicKey=keys.ECPublicKey,
        EllipticCurvePrivateNumbers=numbers.ECPrivateNumbers, EllipticCurvePublicNumbers=numbers.ECPublicNumbers,
        curve_supported=lambda curve: curve.name in keys.CURVES,
        generate_private_key=lambda curve, backend=None: keys.generate(keys.kind_of(curve)),
        derive_private_key=lambda value, curve: keys.load('raw-private', numbers.to_bytes(value), keys.kind_of(curve)),
        from_public_bytes=lambda curve, data: keys.load('raw', data, keys.kind_of(curve)),
    ),
    ed25519=namespace('ed25519', Ed25519PrivateKey=keys.Ed25519PrivateKey, Ed25519PublicKey=keys.Ed25519PublicKey, **keys.constructors('Ed25519')),
    x25519=namespace('x25519', X25519PrivateKey=keys.X25519PrivateKey, X25519PublicKey=keys.X25519PublicKey, **keys.constructors('X25519')),
)


def __getattr__(name: str) -> Any:
    return placeholder(name)

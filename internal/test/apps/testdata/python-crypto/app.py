"""Tokens, encryption and password hashes. Each path returns values that do not depend on random input."""
import json

import argon2
import bcrypt
import jose.jwt
import jwt
from cryptography import fernet
from cryptography.hazmat.primitives import hashes, padding, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa, x25519
from cryptography.hazmat.primitives.asymmetric.padding import MGF1, OAEP
from cryptography.hazmat.primitives.ciphers import Cipher, aead, algorithms, modes
from cryptography.hazmat.primitives.kdf import hkdf, pbkdf2, scrypt

SECRET = bytes(range(32))
PEM = serialization.Encoding.PEM


def rsa_key(p, q, e=65537):
    d = pow(e, -1, (p - 1) * (q - 1))
    return rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), rsa.RSAPublicNumbers(e, p * q)).private_key()


RSA = rsa_key(2**1024 - 105, 3 * 2**1022 + 1037)
KEYS = {
    'RS256': RSA, 'PS384': RSA, 'ES256': ec.derive_private_key(12345, ec.SECP256R1()), 'ES512': ec.derive_private_key(12345, ec.SECP521R1()),
    'EdDSA': ed25519.Ed25519PrivateKey.from_private_bytes(SECRET),
}


def outcome(function, *args):
    try:
        return function(*args)
    except Exception as e:
        return type(e).__name__


def tokens():
    for name, key in KEYS.items():
        private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        public = key.public_key().public_bytes(PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        token = jwt.encode({'sub': 'admin'}, private, name)
        jwk = jwt.get_algorithm_by_name(name).to_jwk(key.public_key(), as_dict=True)
        yield public.decode(), jwk, token if name in ('RS256', 'EdDSA') else len(token)
        for candidate in token, token[:-8] + 'A' * 8:
            yield [outcome(jwt.decode, candidate, k, [name]) for k in (public, jwt.PyJWK(jwk).key)]
            yield outcome(jose.jwt.decode, candidate, public.decode(), [name])
        yield outcome(jwt.encode, {}, public, 'HS256')
    yield jwt.encode({}, SECRET, 'HS256'), jose.jwt.encode({}, 'secret')


def keys():
    encrypted = RSA.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b'right'))
    for password in b'right', b'wrong', None:
        yield outcome(lambda: serialization.load_pem_private_key(encrypted, password).private_numbers() == RSA.private_numbers())
    oaep = OAEP(MGF1(hashes.SHA256()), hashes.SHA256(), None)
    yield RSA.decrypt(RSA.public_key().encrypt(b'text', oaep), oaep)
    yield KEYS['ES256'].exchange(ec.ECDH(), KEYS['ES256'].public_key())
    yield KEYS['ES256'].public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint)
    key = x25519.X25519PrivateKey.from_private_bytes(SECRET)
    yield key.exchange(key.public_key())


def process(context, data):
    return context.update(data[:21]) + context.update(data[21:]) + context.finalize()


def ciphers():
    iv, padded = SECRET[:16], process(padding.PKCS7(128).padder(), b'text' * 10)
    yield [outcome(process, padding.PKCS7(128).unpadder(), data) for data in (padded, bytes(16), SECRET)]
    for mode in modes.CBC(iv), modes.CTR(iv), modes.ECB(), modes.GCM(iv):
        encryptor = Cipher(algorithms.AES(SECRET), mode).encryptor()
        yield (data := process(encryptor, padded))
        for mode in [modes.GCM(iv, encryptor.tag), modes.GCM(iv, iv)] if mode.name == 'GCM' else [mode]:
            yield outcome(process, Cipher(algorithms.AES(SECRET), mode).decryptor(), data)
    for cipher in aead.AESGCM(SECRET), aead.ChaCha20Poly1305(SECRET):
        data = cipher.encrypt(iv[:12], b'text', b'header')
        yield data, [outcome(cipher.decrypt, iv[:12], data, header) for header in (b'header', None)]
    old, new = fernet.Fernet('A' * 43 + '='), fernet.Fernet(fernet.Fernet.generate_key())
    token = 'gAAAAAAAAAPoEAyRyAkq5KNXUSyj-diAt5n2AJmfxWZNIHMqj9nmiDZCKPdG4X53X_BEUOhY0zx0EyyOuWjbop2LbsY8is3auw=='
    yield old.decrypt(token), outcome(old.decrypt, token, 60), outcome(new.decrypt, token), new.decrypt(fernet.MultiFernet([new, old]).rotate(token))


def passwords():
    for kdf in pbkdf2.PBKDF2HMAC(hashes.SHA256(), 32, b'salt', 1000), hkdf.HKDF(hashes.SHA512(), 32, None, b'info'), scrypt.Scrypt(b'salt', 32, 16, 8, 1):
        yield kdf.derive(b'right')
    yield bcrypt.hashpw(b'right', b'$2b$05$abcdefghijklmnopqrstuu'), outcome(bcrypt.hashpw, b'x' * 73, bcrypt.gensalt(4))
    hasher = argon2.PasswordHasher()
    yield (stored := hasher.hash('right', salt=SECRET))
    for password in b'right', b'wrong':
        yield bcrypt.checkpw(password, bcrypt.hashpw(b'right', bcrypt.gensalt(4))), outcome(hasher.verify, stored, password)


def app(environ, start_response):
    route = {'/tokens': tokens, '/keys': keys, '/ciphers': ciphers, '/passwords': passwords}.get(environ['PATH_INFO'], list)
    body = json.dumps(list(route()), default=bytes.hex, indent=1)
    start_response('200 OK', [('Content-Type', 'application/json')])
    return [body.encode()]

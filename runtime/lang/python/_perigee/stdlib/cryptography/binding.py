"""The module cryptography.hazmat.bindings.openssl.binding, which would load OpenSSL's C interface."""
from .errors import namespace
from .hashes import NAMES


class Binding:
    # Before version 45, the package checks through these names which algorithms are available.
    ffi = namespace('ffi', NULL=None)
    lib = namespace('OpenSSL', Cryptography_HAS_SCRYPT=1, EVP_get_digestbyname=lambda name: name.decode() in NAMES or None)

"""The module cryptography.hazmat.bindings.openssl.binding, which would load OpenSSL's C interface."""
from .errors import placeholder


class Binding:
    ffi = lib = placeholder('OpenSSL')

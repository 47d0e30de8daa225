"""Exceptions of the package cryptography, and placeholders for its unsupported features."""
import importlib
from typing import Any, NoReturn


def error(name: str, *args: object, module: str = 'exceptions') -> Exception:
    """Creates one of the package's exceptions. They cannot be imported earlier, because their modules import this one."""
    exception: Exception = getattr(importlib.import_module('cryptography.' + module), name)(*args)
    return exception


def unsupported(feature: str) -> Exception:
    return error('UnsupportedAlgorithm', f'Perigee does not support {feature} of the package cryptography: see docs/reference/python-library.md')


class Placeholder(type):
    """A class that cannot be called, and whose missing attributes are placeholders too."""

    def __call__(cls, *args: object, **options: object) -> NoReturn:
        raise unsupported(cls.__name__)

    def __getattr__(cls, name: str) -> Any:
        if name.startswith('CRYPTOGRAPHY_'):  # These flags describe the variant and version of OpenSSL.
            return False
        setattr(cls, name, member := placeholder(name, cls.__name__ + '.'))
        return member


def namespace(name: str, **members: object) -> Any:
    return Placeholder(name, (), members)


def placeholder(name: str, prefix: str = '') -> Any:
    if name.startswith(('__', '_is_')):  # Python and the typing module probe for such attributes.
        raise AttributeError(name)
    return namespace(prefix + name)

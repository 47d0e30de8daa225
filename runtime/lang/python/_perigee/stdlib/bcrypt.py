"""The native module of the package bcrypt."""
import base64
import hmac
import importlib.metadata
import os
import re
import string
from typing import NoReturn

from .kdf import call

__title__ = 'bcrypt'
__author__ = __copyright__ = __email__ = __license__ = __summary__ = __uri__ = ''
__version_ex__ = importlib.metadata.version('bcrypt')

MAX_PASSWORD = 72
ALPHANUMERIC = (string.ascii_uppercase + string.ascii_lowercase + string.digits).encode()
TO_BCRYPT = bytes.maketrans(ALPHANUMERIC + b'+/', b'./' + ALPHANUMERIC)
FROM_BCRYPT = bytes.maketrans(b'./' + ALPHANUMERIC, ALPHANUMERIC + b'+/')
SALT = re.compile(rb'(\$2[abxy]\$(\d\d)\$)([./A-Za-z0-9]{22})')


def encode_base64(data: bytes) -> bytes:
    return base64.b64encode(data).translate(TO_BCRYPT, b'=')


def gensalt(rounds: int = 12, prefix: bytes = b'2b') -> bytes:
    if prefix not in (b'2a', b'2b'):
        raise ValueError("Supported prefixes are b'2a' or b'2b'")
    if not 4 <= rounds <= 31:
        raise ValueError('Invalid rounds')
    return b'$%b$%02d$%b' % (prefix, rounds, encode_base64(os.urandom(16)))


def hashpw(password: bytes, salt: bytes) -> bytes:
    if len(password) > MAX_PASSWORD and int(__version_ex__.partition('.')[0]) >= 5:  # Earlier versions truncate it.
        raise ValueError('password cannot be longer than 72 bytes, truncate manually if necessary (e.g. my_password[:72])')
    if not (parts := SALT.match(salt)):
        raise ValueError('Invalid salt')
    raw = base64.b64decode(parts[3].translate(FROM_BCRYPT) + b'==')
    return parts[1] + encode_base64(raw) + encode_base64(call('kdf.bcrypt', memoryview(password)[:MAX_PASSWORD], raw, int(parts[2])))


hashpass = hashpw  # The name in bcrypt 4.0.


def checkpw(password: bytes, hashed_password: bytes) -> bool:
    return hmac.compare_digest(hashpw(password, hashed_password), hashed_password)


def kdf(*args: object, **options: object) -> NoReturn:
    raise NotImplementedError('bcrypt.kdf is not supported: use hashlib.scrypt or hashlib.pbkdf2_hmac')

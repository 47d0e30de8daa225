"""The parts of POSIX that WASI lacks and that libraries use without checking."""
import _locale
import errno
import locale
import os
import socket
import sys
from types import ModuleType
from typing import Any

NOBODY = 65534
file_mode_mask = 0o022
C_LOCALES = 'C', 'POSIX', 'C.UTF-8', 'C.utf8'
set_any_locale = _locale.setlocale


def chmod(path: Any, mode: int, **options: Any) -> None:
    """Only checks that the file exists. No other user or request can see a file, so files have no permissions."""
    os.stat(path, **options)


def umask(mask: int) -> int:
    global file_mode_mask
    previous, file_mode_mask = file_mode_mask, mask
    return previous


def gethostbyaddr(address: str) -> tuple[str, list[str], list[str]]:
    raise socket.herror(errno.ENOTSUP, 'reverse DNS lookups are not supported')


def setlocale(category: int, name: str | None = None, /) -> str:
    """Rejects other locales than C, as a system that lacks them does. The C library would accept them without any effect."""
    wanted = os.environ.get('LC_ALL') or os.environ.get('LANG') or 'C' if name == '' else name
    # A query for LC_ALL returns the locale of each category, and programs restore that value.
    if wanted is not None and not all(part in C_LOCALES for part in wanted.split(';')):
        raise locale.Error('unsupported locale setting')
    return set_any_locale(category, name)


def install() -> None:
    os.environ.setdefault('HOME', '/tmp')
    os.environ.setdefault('LOGNAME', 'nobody')  # for getpass.getuser, which has no user database to consult
    vars(os).update(dict.fromkeys(('getuid', 'geteuid', 'getgid', 'getegid'), lambda: NOBODY), chmod=chmod, fchmod=chmod, umask=umask)
    vars(socket).update(gethostname=lambda: 'localhost', gethostbyaddr=gethostbyaddr)
    vars(_locale)['setlocale'] = vars(locale)['_setlocale'] = setlocale
    # Many packages import multiprocessing without starting a process. This module is empty on systems without semaphores.
    sys.modules['_multiprocessing'] = ModuleType('_multiprocessing')

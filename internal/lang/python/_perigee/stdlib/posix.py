"""The parts of POSIX that WASI lacks and that libraries use without checking."""
import errno
import os
import socket
import sys
from types import ModuleType
from typing import Any

NOBODY = 65534
file_mode_mask = 0o022


def chmod(path: Any, mode: int, **options: Any) -> None:
    """Only checks that the file exists. No other user or request can see a file, so files have no permissions."""
    os.stat(path, **options)


def umask(mask: int) -> int:
    global file_mode_mask
    previous, file_mode_mask = file_mode_mask, mask
    return previous


def gethostbyaddr(address: str) -> tuple[str, list[str], list[str]]:
    raise socket.herror(errno.ENOTSUP, 'reverse DNS lookups are not supported')


def install() -> None:
    if os.environ.get('TZ', '').lstrip(':').removeprefix('Etc/') not in ('', 'UTC', 'UTC0', 'GMT'):
        print('TZ has no effect, because local time is always UTC: use zoneinfo.ZoneInfo', file=sys.stderr)
    os.environ.setdefault('HOME', '/tmp')
    os.environ.setdefault('LOGNAME', 'nobody')  # for getpass.getuser, which has no user database to consult
    vars(os).update(dict.fromkeys(('getuid', 'geteuid', 'getgid', 'getegid'), lambda: NOBODY), chmod=chmod, fchmod=chmod, umask=umask)
    vars(socket).update(gethostname=lambda: 'localhost', gethostbyaddr=gethostbyaddr)
    # Many packages import multiprocessing without starting a process. This module is empty on systems without semaphores.
    sys.modules['_multiprocessing'] = ModuleType('_multiprocessing')

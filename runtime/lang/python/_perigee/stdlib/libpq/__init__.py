"""The module psycopg.pq.pq_ctypes, which speaks PostgreSQL's protocol itself instead of calling libpq.

psycopg 3 is pure Python above this module, so its type conversions, transactions and errors are unchanged. The package
uses only sockets and the ssl module, and so also runs on CPython, where psycopg's test suite can check it.
"""
from .cancel import PGcancel, PGcancelConn
from .connection import PGconn
from .conninfo import Conninfo
from .escaping import Escaping
from .result import PGresult

__all__ = ['Conninfo', 'Escaping', 'PGcancel', 'PGcancelConn', 'PGconn', 'PGresult', 'version']

__impl__ = 'python'
__build_version__ = 170000  # psycopg chooses features by the version of libpq.


def version() -> int:
    return __build_version__

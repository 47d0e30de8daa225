"""Connects sqlite3 to the function's replicated databases. The host's side is package sqlfile.

SQLite runs unchanged, on files that the host serves. This module gives each connection its own path, tells the host
which statements will write, keeps the pragmas that the host relies on, and puts the host's reasons into exceptions.
"""
import _sqlite3
import contextlib
import itertools
import math
import os
import re
import sys
import urllib.parse
import weakref
from collections.abc import Callable
from types import ModuleType
from typing import Any

from .. import events, host, stdlib
from . import sqlite

READ, DEFERRED, WRITE, SNAPSHOT = range(4)  # sqlfile.Intent
ERROR_NAMES = {
    1: 'SQLITE_ERROR', 4: 'SQLITE_ABORT', 5: 'SQLITE_BUSY', 8: 'SQLITE_READONLY', 10: 'SQLITE_IOERR', 13: 'SQLITE_FULL', 14: 'SQLITE_CANTOPEN'}
# SQLite takes a failed read for a corrupt file.
FILE_ERRORS = _sqlite3.SQLITE_PERM, _sqlite3.SQLITE_IOERR, _sqlite3.SQLITE_FULL, _sqlite3.SQLITE_CANTOPEN, _sqlite3.SQLITE_CORRUPT

COMMENT = r'--[^\n]*+|/\*.*?(?:\*/|\Z)'
SPACE = rf'(?:\s|{COMMENT})*+'
NAME = r'''(?:[\w+-]++|'[^']*+'|"[^"]*+"|`[^`]*+`|\[[^]]*+])'''
FLAGS = re.IGNORECASE | re.DOTALL

# A wrong guess is harmless without other writers. With them, a write that was taken for a read may find the database locked.
READING = re.compile(
    rf'{SPACE}(?:select|values|explain|with(?!.*\b(?:insert|update|delete|replace\s+into)\b)'
    r'|pragma(?!.*(?:(?:user_version|application_id|auto_vacuum)\s*[=(]|optimize|incremental_vacuum)))\b', FLAGS)
PRAGMA = re.compile(rf'{SPACE}pragma\b', FLAGS)
BEGIN_DEFERRED = re.compile(rf'{SPACE}begin\b{SPACE}deferred\b', FLAGS)

# Matches an assignment to a pragma that must keep its value, and the tokens that could hide one.
FIXED_PRAGMA = re.compile(
    rf'''(?P<query>\bpragma\b{SPACE}(?:{NAME}{SPACE}\.{SPACE})?['"`[]?(?:journal_mode|locking_mode|page_size)\b['"`\]]?)'''
    rf'''{SPACE}(?:={SPACE}{NAME}|\({SPACE}{NAME}{SPACE}\))|{COMMENT}|'[^']*+'|"[^"]*+"''', FLAGS)

names: dict[str, str] = {}  # the name of each database, by its path; that of a folder of tenants ends with a slash
has_tenants = False
numbers = itertools.count(1)
announced = READ, 0  # the host's current intent and timeout

# These are tracked only during the startup.
startup_cursors: weakref.WeakSet[Any] = weakref.WeakSet()
startup_connections: weakref.WeakSet[Any] = weakref.WeakSet()


def announce(intent: int, timeout: int) -> None:
    global announced
    if (wanted := (intent, intent and timeout)) != announced:
        host.call('sql.intent', *wanted)
        announced = wanted


def explained(method: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    """Calls a method. If a file operation fails, the exception gets the host's reason instead of "disk I/O error"."""
    try:
        return method(*args, **options)
    except _sqlite3.DatabaseError as error:
        if getattr(error, 'sqlite_errorcode', 0) & 0xff not in FILE_ERRORS or not (cause := host.call('sql.error')):
            raise
    raise operational_error(cause['code'], cause['message'])


def operational_error(code: int, message: str) -> Exception:
    error = _sqlite3.OperationalError(message)
    error.sqlite_errorcode, error.sqlite_errorname = code, ERROR_NAMES[code]
    return error


def without_fixed_pragmas(sql: str) -> str:
    """Turns the assignments into queries, whose results show that the setting has not changed."""
    return FIXED_PRAGMA.sub(lambda match: match['query'] or match[0], sql)


def absolute(path: str) -> str:
    return '/' + os.path.abspath(path).lstrip('/')


def find_tenant(database: str, query: dict[str, str]) -> str | None:
    """Returns the host's name for a tenant's database. A path that enters a folder of tenants may lead to nothing else."""
    parts = os.path.join(os.getcwd(), database).split('/')
    for end in range(2, len(parts) + 1):
        if not (declared := names.get(absolute('/'.join(parts[:end])) + '/')):
            continue
        file = '/'.join(parts[end:])
        if not (match := re.fullmatch(r'([a-z0-9][a-z0-9_-]{0,62})(?<!-)\.sqlite3', file)):
            raise operational_error(_sqlite3.SQLITE_CANTOPEN, f'invalid file {file[:80]!r} among the databases {declared}: use NAME.sqlite3, '
                                    'where NAME has 1 to 63 lower-case letters, digits, - and _, starts with a letter or digit, and does not end with -')
        if query.keys() - {'mode'} or query.get('mode') == 'memory':
            raise operational_error(_sqlite3.SQLITE_CANTOPEN, f'database {declared}/{match[1]} supports no URI parameter but mode=ro or mode=rw')
        return f'{declared}.{match[1]}'
    return None


def find(database: str, is_uri: bool) -> str | None:
    """Returns the URI for a new connection, if database is the path of a replicated database."""
    query: dict[str, str] = {}
    if is_uri and database.startswith('file:'):
        parts = urllib.parse.urlsplit(database)
        database, query = urllib.parse.unquote(parts.path), dict(urllib.parse.parse_qsl(parts.query))
    name = find_tenant(database, query) if has_tenants else None
    name = name or names.get(absolute(database))
    if not name or query.get('mode') == 'memory' or query.get('vfs') == 'memdb':
        return None
    # The other parameters, such as nolock, would hide transactions from the host.
    read_only = query.get('mode') == 'ro' or query.get('immutable', '').lower() in ('1', 'yes', 'true', 'on')
    return f'file:/.sql/{name}/{next(numbers)}?mode={"ro" if read_only else "rw"}'


BaseCursor: Any = _sqlite3.Cursor


class Cursor(BaseCursor):  # type: ignore[misc]
    __module__ = 'sqlite3'
    _interrupted = False  # the startup ended before all rows were read

    def _prepare(self, sql: Any, is_script: bool = False) -> Any:
        connection = self.connection
        if not getattr(connection, '_replicated', False) or not isinstance(sql, str):
            return sql
        connection._claim()
        if stdlib.starting:
            startup_cursors.add(self)
            startup_connections.add(connection)
        if self._interrupted:
            self._interrupted = False
        if is_script or not connection.in_transaction:
            connection._deferred = bool(BEGIN_DEFERRED.match(sql))
        if is_script or not READING.match(sql):
            connection._load_schema()
            announce(WRITE, connection._timeout)
        elif connection._deferred:
            announce(SNAPSHOT, connection._timeout)
        elif connection.in_transaction:
            connection._load_schema()
            announce(DEFERRED, connection._timeout)
        else:
            announce(READ, connection._timeout)
        if 'pragma' in sql.lower() if is_script else PRAGMA.match(sql):
            if match := re.search(r'busy_timeout\s*[=(]\s*(\d+)', sql, FLAGS):
                connection._timeout = seconds(int(match[1]) / 1000)
            return without_fixed_pragmas(sql)
        return sql

    def _fetch(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
        if self._interrupted:
            raise _sqlite3.OperationalError('the query ended with the startup: call fetchall() in top-level code, or run the query in the request')
        return explained(method, self, *args, **options)

    def execute(self, sql: str, parameters: Any = (), /) -> Any:
        return explained(BaseCursor.execute, self, self._prepare(sql), parameters)

    def executemany(self, sql: str, parameters: Any, /) -> Any:
        return explained(BaseCursor.executemany, self, self._prepare(sql), parameters)

    def executescript(self, script: str, /) -> Any:
        return explained(BaseCursor.executescript, self, self._prepare(script, is_script=True))

    def fetchone(self) -> Any:
        return self._fetch(BaseCursor.fetchone)

    def fetchmany(self, *args: Any, **options: Any) -> Any:
        return self._fetch(BaseCursor.fetchmany, *args, **options)

    def fetchall(self) -> Any:
        return self._fetch(BaseCursor.fetchall)

    def __next__(self) -> Any:
        return self._fetch(BaseCursor.__next__)


def seconds(timeout: float) -> int:
    return math.ceil(min(max(timeout, 0), 86400))


class Connection(sqlite.Connection):
    __module__ = 'sqlite3'
    _replicated = False
    _has_schema = False
    _timeout = 5
    _deferred = False  # the transaction began with an explicit BEGIN DEFERRED
    # The requests of a resident instance may share a connection, but a transaction belongs to the one that began it.
    _claimed = False  # a statement has run since the last commit() or rollback()
    _event: events.Event | None = None  # that of the latest statement
    _task: Any = None  # the task of that statement
    _changes_before = 0  # total_changes when the connection was claimed

    def __init__(self, database: Any, *args: Any, **options: Any) -> None:
        uri_is_positional = len(args) > sqlite.URI_POSITION
        if uri := find(os.fsdecode(database), args[sqlite.URI_POSITION] if uri_is_positional else options.get('uri', False)):
            database, self._replicated, self._timeout = uri, True, seconds(args[0] if args else options.get('timeout', 5))
            if uri_is_positional:
                args = *args[:sqlite.URI_POSITION], True, *args[sqlite.URI_POSITION + 1:]
            else:
                options['uri'] = True
        super().__init__(database, *args, **options)

    def cursor(self, factory: Any = Cursor) -> Any:
        return super().cursor(factory)

    def execute(self, sql: str, parameters: Any = (), /) -> Any:
        return sqlite.Base.cursor(self, Cursor).execute(sql, parameters)

    def executemany(self, sql: str, parameters: Any, /) -> Any:
        return sqlite.Base.cursor(self, Cursor).executemany(sql, parameters)

    def executescript(self, script: str, /) -> Any:
        return sqlite.Base.cursor(self, Cursor).executescript(script)

    def commit(self) -> None:
        self._claim()
        explained(super().commit)
        self._release()

    def rollback(self) -> None:
        if event := events.current.get():
            event.rolled_back.discard(self)
        if not self._is_taken():  # Otherwise the caller has nothing to undo.
            super().rollback()
            self._release()

    def __exit__(self, *exception: Any) -> Any:
        if exception[0] and self._replicated:
            Connection.rollback(self)
            return False
        self._claim()
        result = explained(super().__exit__, *exception)
        self._release()
        return result

    def _load_schema(self) -> None:
        """SQLite loads the schema in a transaction of its own. Under the write lock, that would cost a quorum round."""
        if self._has_schema:
            return

        announce(READ, self._timeout)
        try:
            # Unlike the query itself, EXPLAIN leaves no read lock in an open transaction.
            explained(BaseCursor(self).execute, 'EXPLAIN SELECT 1 FROM sqlite_master').close()
        except _sqlite3.DatabaseError as error:
            if getattr(error, 'sqlite_errorcode', 0) != _sqlite3.SQLITE_AUTH:  # The program's authorizer may forbid queries.
                raise
        self._has_schema = True

    def _is_taken(self) -> bool:
        return self._claimed and self._event is not events.current.get() and bool(self.in_transaction)

    def _claim(self) -> None:
        """Precedes each use. It cannot wait for another request, because it would block the event loop."""
        if not self._replicated:
            return
        if self._is_taken():
            raise operational_error(_sqlite3.SQLITE_BUSY, 'database is locked: another request has a transaction open on this connection; '
                                    'commit before each await, or guard the transaction with an asyncio.Lock')
        if event := events.current.get():
            if self in event.rolled_back:
                raise operational_error(_sqlite3.SQLITE_ABORT, 'the transaction was rolled back when its request ended: call rollback(), and start it again')
            event.use(self)
            self._task = events.current_task()
        if not self._claimed:
            self._changes_before = self.total_changes
        self._claimed, self._event = True, event

    def _release(self) -> None:
        if self.autocommit is not True:  # In that mode, commit() and rollback() do nothing.
            self._claimed = False

    def _is_open_for(self, event: events.Event) -> bool:
        try:
            return self._event is event and self._claimed and bool(self.in_transaction)
        except _sqlite3.ProgrammingError:  # The connection is closed.
            return False

    def _abandon(self, event: events.Event) -> None:
        """Rolls back the transaction that an event has left open, unless one of its tasks is still working on it."""
        with contextlib.suppress(_sqlite3.ProgrammingError):  # The connection is closed.
            if not self._is_open_for(event):
                return
            if self._task and not self._task.done() and self._task is not events.current_task():
                self._task.add_done_callback(lambda _: self._abandon(event))
                return
            self._claimed = False
            event.rolled_back.add(self)
            roll_back(self)
            # Without autocommit, a mere query leaves a transaction open.
            if self.autocommit is not False or self.total_changes != self._changes_before:
                print('a database transaction was still open at the end of the request, so it was rolled back: call commit() to keep its changes', file=sys.stderr)

    def backup(self, target: Any, **options: Any) -> None:
        announce(WRITE if getattr(target, '_replicated', False) else READ, self._timeout)
        explained(super().backup, target, **options)

    def blobopen(self, *args: Any, **options: Any) -> Any:
        self._claim()
        announce(READ if options.get('readonly') and not self.in_transaction else DEFERRED, self._timeout)
        return explained(super().blobopen, *args, **options)


def roll_back(connection: Any) -> None:
    if connection.autocommit is False:  # Such a connection begins the next transaction at once, without a lock.
        sqlite.Base.rollback(connection)
    else:
        sqlite.Base.execute(connection, 'ROLLBACK')


def before_snapshot() -> None:
    """Ends the queries and transactions that the startup has left open, since requests must not continue them."""
    for cursor in startup_cursors:
        with contextlib.suppress(_sqlite3.ProgrammingError):  # The cursor or its connection is closed.
            if BaseCursor.fetchone(cursor) is not None:
                BaseCursor.execute(cursor, '')
                cursor._interrupted = True
    for connection in startup_connections:
        with contextlib.suppress(_sqlite3.ProgrammingError):
            if connection.in_transaction and connection.autocommit is not False:
                host.warn('top-level code left a database transaction open, so it was rolled back: call commit() to keep its changes')
            if connection.in_transaction:
                roll_back(connection)
            connection._claimed = False
    startup_cursors.clear()
    startup_connections.clear()
    announce(READ, 0)


def patch(dbapi2: ModuleType, files: dict[str, str]) -> None:
    global has_tenants
    names.update(files)
    has_tenants = any(path.endswith('/') for path in files)
    stdlib.snapshot_hooks.append(before_snapshot)
    vars(dbapi2).update(Connection=Connection, Cursor=Cursor)

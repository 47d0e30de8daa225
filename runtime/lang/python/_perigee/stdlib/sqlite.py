"""Completes the engine's SQLite, which is compiled without randomness and local time and cannot lock read-only files."""
import _sqlite3
import functools
import os
import urllib.parse
from types import ModuleType
from typing import Any

from .. import host
from ..program import ROOT

DATE_FUNCTIONS = 'date', 'time', 'datetime', 'julianday', 'unixepoch', 'strftime'
URI_POSITION = 6  # among the arguments that follow the database
FACTORY_POSITION = 4

Base: Any = _sqlite3.Connection
builtin_functions = Base(':memory:', check_same_thread=False)


class Connection(Base):  # type: ignore[misc]
    __module__ = 'sqlite3'

    def __init__(self, database: Any, *args: Any, **options: Any) -> None:
        if len(args) <= URI_POSITION and (uri := bundled_uri(os.fsdecode(database), options.get('uri', False))):
            database, options['uri'] = uri, True
        try:
            super().__init__(database, *args, **options)
        except _sqlite3.OperationalError as error:
            if error.sqlite_errorcode == _sqlite3.SQLITE_CANTOPEN:
                error.args = (f'{error}{advice_for(os.fsdecode(database))}',)  # SQLAlchemy and Django would drop a note.
            raise
        register = super().create_function
        register('random', 0, lambda: int.from_bytes(os.urandom(8), signed=True))
        register('randomblob', 1, lambda size: os.urandom(max(1, int(size or 0))))
        for name in DATE_FUNCTIONS:
            register(name, -1, functools.partial(date_function, name), deterministic=True)


default_factory: type[Connection] = Connection


def connect(database: Any, *args: Any, **options: Any) -> Any:
    factory = args[FACTORY_POSITION] if len(args) > FACTORY_POSITION else options.get('factory', default_factory)
    return factory(database, *args, **options)


def bundled_uri(database: str, is_uri: bool) -> str | None:
    """Returns a URI that opens a database without locks, if the database is a file of the bundle."""
    query = ''
    if is_uri and database.startswith('file:'):
        parts = urllib.parse.urlsplit(database)
        database, query = urllib.parse.unquote(parts.path), parts.query
    path = os.path.abspath(database)
    if path.startswith(('/tmp/', '/.sql/')) or not os.path.isfile(path):
        return None
    return f'file:{urllib.parse.quote(path)}?{query}&immutable=1'


def advice_for(database: str) -> str:
    """Returns the end of the message for a file that cannot be created. Unlike the deploy, it knows a computed path."""
    if database.startswith('file:'):
        database = urllib.parse.unquote(urllib.parse.urlsplit(database).path)
    path = os.path.abspath(database)
    if path.startswith(('/tmp/', '/.sql/')):
        return ''
    file = path.removeprefix(ROOT + '/')
    name = 'main' if default_factory is Connection else 'NAME'  # Another file may be main.
    return f': to keep this database, set sql.{name}.file = "{file}" at the top of perigee.toml (see docs/data/sql.md)'


def date_function(name: str, *args: object) -> object:
    """Calls a built-in function without the modifiers 'localtime' and 'utc', which have no effect since local time is UTC."""
    first = 2 if name == 'strftime' else 1
    args = *args[:first], *(modifier for modifier in args[first:] if str(modifier).lower() not in ('localtime', 'utc'))
    return builtin_functions.execute(f'select {name}({",".join("?" * len(args))})', args).fetchone()[0]


def patch(dbapi2: ModuleType) -> None:
    global default_factory
    vars(dbapi2).update(Connection=Connection, connect=connect)
    if files := host.call('sql.files'):
        from . import database
        database.patch(dbapi2, files)
        default_factory = database.Connection

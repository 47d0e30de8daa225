"""Each path runs the function of that name."""
import asyncio
import datetime
import decimal
import os

import jsonschema
import psycopg
from psycopg import sql
from psycopg_pool import AsyncConnectionPool, ConnectionPool

URL = f'postgresql://app:secret@{os.environ["SERVICE"]}/postgres'
pool = ConnectionPool(URL, min_size=1, max_size=2, open=True)


def outcome(function, *args, **options):
    try:
        return function(*args, **options)
    except psycopg.Error as e:
        return type(e).__name__


def values():
    row = decimal.Decimal('2.50'), "Grüße '\\", b'\0\xff', datetime.date(2026, 1, 2), [1, None], None
    with psycopg.connect(URL) as db:
        db.execute('select pg_sleep(0.25)')  # longer than the interval at which psycopg checks its socket
        cursors = db.cursor(), db.cursor(binary=True), db.cursor('server'), psycopg.ClientCursor(db)
        rows = [cursor.execute('select %s, %s, %s, %s, %s::int[], %s', row).fetchone() for cursor in cursors]
        return rows, list(db.cursor().stream('select generate_series(1, 3)')), sql.Identifier('a"b').as_string(db)


def tls():
    def encrypted(**options):
        with psycopg.connect(URL, **options) as db:
            return db.execute('select ssl from pg_stat_ssl where pid = pg_backend_pid()').fetchone()[0]
    modes = 'disable', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full'
    results = [(mode, ca, outcome(encrypted, sslmode=mode, sslrootcert=ca)) for mode in modes for ca in ('ca.pem', 'other-ca.pem', 'missing.pem')]
    address = os.environ['SERVICE'].rpartition(':')[0]
    results += [outcome(encrypted, sslmode=mode, sslrootcert='ca.pem', host='wrong.test', hostaddr=address) for mode in modes[4:]]
    return results, encrypted(channel_binding='require'), outcome(encrypted, password='wrong'), outcome(encrypted, require_auth='md5')


def errors():
    messages = []
    with psycopg.connect(URL, autocommit=True) as db:
        db.add_notice_handler(lambda notice: messages.append(notice.message_primary))
        for query in 'selec 1', f'select {"1, " * 40}\n{"2, " * 40} nothing, {"3, " * 40} 4', "do $$ begin raise notice 'a'; raise 'b'; end $$":
            try:
                db.execute(query)
            except psycopg.Error as e:
                messages.append(str(e))
        return messages, outcome(db.execute, 'select pg_terminate_backend(pg_backend_pid())'), db.broken


def copy():
    with psycopg.connect(URL) as db, db.cursor() as cursor:
        cursor.execute('create temporary table t (n int, s text)')
        with cursor.copy('copy t from stdin') as target:
            for n in range(3000):
                target.write_row((n, 'x' * 700))
        with cursor.copy('copy t to stdout') as source:
            return sum(map(len, source)), cursor.rowcount


def pipeline():
    with psycopg.connect(URL, autocommit=True) as db:
        with db.pipeline():
            cursors = [db.execute('select %s', [n]) for n in range(3)]
        with db.pipeline() as batch:
            failures = [outcome(lambda: db.execute(query).fetchone()) for query in ('select 1 / 0', 'select 1')]
            batch.sync()
        return [cursor.fetchone() for cursor in cursors], failures


async def concurrent():
    async with await psycopg.AsyncConnection.connect(URL) as slow, await psycopg.AsyncConnection.connect(URL, autocommit=True) as other:
        task = asyncio.create_task(slow.execute('select pg_sleep(600)'))
        while not await (await other.execute("select from pg_stat_activity where wait_event = 'PgSleep'")).fetchall():
            pass
        await slow.cancel_safe()
        return type((await asyncio.gather(task, return_exceptions=True))[0]).__name__


def pooled():
    with pool.connection() as first, pool.connection() as second:
        return first.execute('select 1').fetchone(), second is first, outcome(pool.getconn, timeout=0.05)


async def pooled_async():
    async def query(n):
        async with connections.connection() as db:
            return (await (await db.execute('select %s', [n])).fetchone())[0]
    async with AsyncConnectionPool(URL, min_size=2, open=False) as connections:
        return await asyncio.gather(*map(query, range(3)))


def schema():
    validator = jsonschema.Draft202012Validator({'$defs': {'n': {'type': 'integer'}}, 'items': {'$ref': '#/$defs/n'}})
    validator.check_schema(validator.schema)
    return [error.message for error in validator.iter_errors([1, 'two'])]


def app(environ, start_response):
    result = globals()[environ['PATH_INFO'][1:]]()
    start_response('200 OK', [('Content-Type', 'text/plain; charset=utf-8')])
    return [str(asyncio.run(result) if asyncio.iscoroutine(result) else result).encode()]

"""Checks sqlite3 on replicated databases. Each path runs the function of that name."""
import os
import pathlib
import sqlite3
import traceback

FILE = 'instance/app.db'
EXISTED = os.path.exists(FILE)
os.makedirs('instance', exist_ok=True)
KEPT = sqlite3.connect(pathlib.Path(__file__).parent / FILE)
KEPT.executescript('pragma journal_mode = wal; create table if not exists t(a unique); insert or ignore into t values (1), (2), (3)')
UNFINISHED = KEPT.execute('select a from t')
KEPT.execute('insert into t values (99)')  # is never committed


def equal(got, want):
    assert got == want, f'got {got!r}, want {want!r}'


def fails(text, function, *args):
    try:
        function(*args)
    except (sqlite3.Error, OSError) as e:
        assert text in str(e), f'got {e!r}, want {text!r}'
        return e
    raise AssertionError(f'no error, want {text!r}')


def total(db):
    return db.execute('select sum(a) from t').fetchone()[0]


def warm_up():
    equal(total(sqlite3.connect(FILE)), 6)
    fails('warm-up request cannot write', sqlite3.connect('counter.db').execute, 'create table w(a)')


def startup():
    equal((EXISTED, os.path.exists(FILE), os.path.getsize(FILE), os.listdir('instance')), (False, True, 3 * 4096, []))
    equal(total(KEPT), 6)
    fails('ended with the startup', UNFINISHED.fetchall)


def read():
    return total(KEPT)


def add():
    with KEPT:
        KEPT.execute('insert into t select max(a) + 1 from t')


def leave_open():
    KEPT.execute('insert into t values (1000)')


def leave_reading():
    global UNFINISHED
    UNFINISHED = KEPT.execute('select a from t')


def increment():
    db = sqlite3.connect('counter.db', isolation_level=None, timeout=60)
    db.execute('begin')
    db.execute('create table if not exists c(n)' if db.execute('select count(*) from sqlite_schema').fetchone() == (0,) else 'select 1')
    n, = db.execute('select count(*) from c').fetchone()
    db.execute('insert into c values (?)', [n])
    db.execute('commit')
    return n


def first_writes() -> int:
    query, insert = 'select count(*) from c', 'insert into c values (0)'
    cases = [
        ({}, [insert]),
        ({}, ['pragma foreign_keys = on', 'select 1', insert]),
        ({'isolation_level': None}, ['begin', query, insert]),
        ({'autocommit': False}, [insert]),
        ({'autocommit': False}, [query, insert]),
    ]
    for options, statements in cases:
        with sqlite3.connect('counter.db', **options) as db:
            for sql in statements:
                db.execute(sql).fetchall()
    return len(cases)


def pragmas():
    db = sqlite3.connect(FILE, isolation_level=None)
    for sql, want in {'journal_mode=WAL': 'delete', '/**/ main."journal_mode"(off)': 'delete', "LOCKING_MODE = 'exclusive'": 'normal', 'page_size=512': 4096}.items():
        equal(db.execute('pragma ' + sql).fetchone(), (want,))
    db.executescript("pragma synchronous=off; pragma journal_mode=memory; create table p(a); insert into p values ('pragma page_size=1')")
    equal(KEPT.execute('select a from p').fetchall(), [('pragma page_size=1',)])
    for pragma in 'journal_mode=off', 'journal_mode=truncate', 'journal_mode=persist', 'locking_mode=exclusive':
        db = sqlite3.connect(FILE, isolation_level=None)
        sqlite3.Cursor.__base__(db).execute('pragma ' + pragma)
        fails('needs PRAGMA journal_mode = DELETE', db.execute, 'delete from p')
        db.close()
        equal(KEPT.execute('select count(*) from p').fetchone(), (1,))


def large():
    db = sqlite3.connect(FILE)
    db.executescript('pragma cache_size=10; create table big(a)')
    fill = 'with recursive n(i) as (select 1 union all select i + 1 from n limit 200) insert into big select randomblob(3000) from n'
    db.executescript(fill)
    size, before = os.path.getsize(FILE), db.execute('select * from big').fetchall()
    db.execute('update big set a = zeroblob(5000)')  # spills pages into the file
    db.execute('savepoint s')
    db.execute('delete from big')
    db.execute('rollback to s')
    db.rollback()
    equal((KEPT.execute('select * from big').fetchall() == before, os.path.getsize(FILE)), (True, size))
    db.backup(copy := sqlite3.connect('/tmp/copy.db'))
    db.executescript('drop table big; vacuum')
    assert os.path.getsize(FILE) < size / 10
    copy.backup(db)
    equal(KEPT.execute('select count(*) from big').fetchone() + KEPT.execute('pragma integrity_check').fetchone(), (200, 'ok'))


def connections():
    other, before = sqlite3.connect(FILE), total(KEPT)
    KEPT.execute('insert into t values (500)')
    other.execute('begin')
    equal(total(other), before)
    other.rollback()
    equal(fails('locked by another connection', other.execute, 'insert into t values (501)').sqlite_errorname, 'SQLITE_BUSY')
    other.rollback()
    KEPT.commit()
    equal(total(other), before + 500)
    for a, in other.execute('select a from t').fetchmany(1):
        rows = other.execute('select a from t')
        other.execute('delete from t where a = 500')
        other.commit()
        equal((next(rows), total(KEPT)), ((a,), before))


def refusals():
    fails('readonly', sqlite3.connect(f'file:{FILE}?immutable=1', uri=True).execute, 'delete from t')
    equal(total(sqlite3.connect(f'file:{FILE}?nolock=1', uri=True)), total(KEPT))
    fails('replicated database', KEPT.execute, "attach 'counter.db' as c")
    fails('not permitted', open, FILE, 'rb')
    fails('not permitted', os.remove, FILE)
    before = total(KEPT)
    KEPT.executescript("attach '/tmp/other.db' as o; create table o.u(a)")
    fails('commit them separately', KEPT.executescript, 'begin; insert into u values (1); insert into t values (700); commit')
    KEPT.rollback()
    equal(total(KEPT), before)


def failed_commit():
    before = total(KEPT)
    equal(fails('database main: the primary changed', add).sqlite_errorname, 'SQLITE_IOERR')
    equal(total(KEPT), before)


def failed_read():
    fails('database main: the primary changed', total, KEPT)
    return total(KEPT)


def exists():
    return os.path.exists(FILE)


def app(environ, start_response):
    try:
        status, body = '200 OK', repr(globals()[environ['PATH_INFO'][1:]]())
    except Exception:
        status, body = '500 Failed', traceback.format_exc()
    start_response(status, [])
    return [body.encode()]

"""The portable operations of ../js/app.js, in Flask."""
import contextlib
import gzip
import sqlite3
import urllib.request
from collections.abc import Callable, Iterator

from flask import Flask, Response, request

with contextlib.suppress(ImportError):  # The native program has no stores.
    from perigee import BlobStore, Bucket, Queue

app = Flask(__name__)


def database() -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect('main.db'))


def repeat(call: Callable[[str, int], int]) -> str:
    """Adds up the sizes that the calls have handled. Each gets a key and the requested size."""
    size = int(request.args['size'])
    return str(sum(call(f'key-{size}-{i}', size) for i in range(int(request.args['calls']))))


def origin(path: object = '') -> str:
    return f'http://{request.args["origin"]}/{path}'


@app.post('/kv_put')
def kv_put() -> str:
    bucket, data = Bucket('kv'), request.get_data()
    return repeat(lambda key, _: len(data) if bucket.put(key, data) else 0)


@app.post('/kv_get')
def kv_get() -> str:
    bucket = Bucket('kv')
    return repeat(lambda key, _: len(bucket.get(key).value))


@app.post('/sql_create')
def sql_create() -> str:
    with database() as db:
        db.execute('CREATE TABLE IF NOT EXISTS users (id INTEGER PRIMARY KEY, name TEXT, email TEXT, score REAL)')
        db.commit()
    return '0'


@app.post('/sql_insert')
def sql_insert() -> str:
    def insert(_: str, size: int) -> int:
        users = ((id, f'Name {id}', f'user{id}@example.com') for id in range(size))
        with db:
            return db.executemany('INSERT OR REPLACE INTO users VALUES (?, ?, ?, random() / 1e9)', users).rowcount

    with database() as db:
        return repeat(insert)


@app.post('/sql_select')
def sql_select() -> str:
    with database() as db:
        return repeat(lambda _, size: len(db.execute('SELECT * FROM users LIMIT ?', [size]).fetchall()))


@app.post('/r2_put')
def r2_put() -> str:
    store, data = BlobStore('files'), request.get_data()
    return repeat(lambda key, _: store.put(key, data).size)


@app.post('/r2_get')
def r2_get() -> str:
    def get(key: str, _: int) -> int:
        with BlobStore('files').get(key) as download:
            return len(download.read())

    return repeat(get)


@app.post('/queue_send')
def queue_send() -> str:
    queue, data = Queue('jobs'), request.get_data()
    return repeat(lambda *_: queue.send(data) or len(data))


@app.post('/fetch')
def fetch() -> str:
    def get(_: str, size: int) -> int:
        with urllib.request.urlopen(origin(size)) as response:
            return len(response.read())

    return repeat(get)


@app.post('/upload')
def upload() -> bytes:
    chunks = iter(lambda: request.stream.read(65536), b'')
    with urllib.request.urlopen(urllib.request.Request(origin(), chunks, {'Content-Length': str(request.content_length)})) as response:
        return response.read()


@app.post('/proxy')
def proxy() -> Response:
    def chunks(url: str) -> Iterator[bytes]:
        with urllib.request.urlopen(url) as response:
            yield from iter(lambda: response.read(65536), b'')

    return Response(chunks(origin(request.args['size'])))


@app.post('/form')
def form() -> str:
    return str(len(request.files['file'].read()))


@app.post('/gzip')
def compress() -> bytes:
    return gzip.compress(request.get_data(), 6)

import sqlite3

from perigee import BlobStore

files = BlobStore('files')


def handler(request):
    db = sqlite3.connect('db.sqlite3')
    if request.path == '/write':
        key = request.query['key']
        with db:
            db.execute('INSERT OR IGNORE INTO items VALUES (?)', [key])
        files.put(key, key.encode())
        return 'ok'
    blobs = {blob.key for blob in files.list('')}
    return '\n'.join(key for (key,) in db.execute('SELECT key FROM items') if key in blobs)

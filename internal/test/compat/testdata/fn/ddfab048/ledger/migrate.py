import sqlite3

with sqlite3.connect('db.sqlite3') as db:
    db.execute('CREATE TABLE IF NOT EXISTS items (key TEXT PRIMARY KEY)')
print('done')

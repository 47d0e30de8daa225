import sqlite3

from perigee import Bucket, Request

orders = Bucket('orders')
state = 1


def handler(request: Request) -> str:
    global state
    match request.method, request.path:
        case 'POST', '/order':
            item = request.text
            orders.put('item', item)
            with sqlite3.connect('db.sqlite3') as db:
                db.execute('CREATE TABLE orders AS SELECT ? AS item', [item])
            return 'stored'
        case 'GET', '/order':
            [item] = sqlite3.connect('db.sqlite3').execute('SELECT item FROM orders').fetchone()
            return f'bucket: {orders.get("item").text}, database: {item}'
        case 'GET', '/loop':
            while True:
                pass

    for _ in range(10_000):
        state = state * 16807 % 2147483647
    return str(state)

import os
import ssl

from sqlalchemy import create_engine, text

URL = f'postgresql+pg8000://app:secret@{os.environ["SERVICE"]}/postgres'
trusted = create_engine(URL, connect_args={'ssl_context': ssl.create_default_context(cafile='ca.pem')})
untrusted = create_engine(URL, connect_args={'ssl_context': ssl.create_default_context()})
QUERIES = {
    '/ssl': "select 'Grüße', ssl from pg_stat_ssl where pid = pg_backend_pid()",
    '/large': "select n, repeat('x', 100) from generate_series(1, 5000) n",
}


def app(environ, start_response):
    path = environ['PATH_INFO']
    try:
        with (untrusted if path == '/untrusted' else trusted).connect() as connection:
            result = connection.execute(text(QUERIES.get(path, 'select 1'))).all()[-1]
    except ssl.SSLError as e:
        result = type(e).__name__
    start_response('200 OK', [('Content-Type', 'text/plain; charset=utf-8')])
    return [str(result).encode()]

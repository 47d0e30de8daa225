import os
import ssl

from sqlalchemy import create_engine, text

URL = f'postgresql+pg8000://app:secret@{os.environ["SERVICE"]}/postgres'
context = ssl.create_default_context(cafile='ca.pem')
pool = create_engine(URL, pool_pre_ping=True, connect_args={'ssl_context': context, 'application_name': 'pool'})
admin = create_engine(URL, connect_args={'ssl_context': context})
last_pid = None


def session():
    global last_pid
    with pool.connect() as connection:
        pid, secure = connection.execute(text('select pid, ssl from pg_stat_ssl where pid = pg_backend_pid()')).one()
    reused, last_pid = pid == last_pid, pid
    return f'reused={reused} ssl={secure}'


def terminate():
    with admin.connect() as connection:
        return str(all(connection.scalars(text("select pg_terminate_backend(pid, 5000) from pg_stat_activity where application_name = 'pool'"))))


def app(environ, start_response):
    # The deploy's probe requests "/", which must not open the pool's first connection.
    route = {'/session': session, '/terminate': terminate}.get(environ['PATH_INFO'])
    result = route() if route else ''
    start_response('200 OK', [('Content-Type', 'text/plain')])
    return [result.encode()]

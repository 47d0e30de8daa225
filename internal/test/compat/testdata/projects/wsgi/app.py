import hashlib
import itertools
import os
import urllib.request

from perigee import Bucket

notes = Bucket('notes')
count = itertools.count(1)


def answer(environ, body):
    match environ['PATH_INFO']:
        case '/outbound':
            return urllib.request.urlopen(os.environ['UPSTREAM'], body or None).read()
        case '/state':
            notes.put('note', body)
            return repr([notes.get('note').value, notes.get('missing')]).encode()
        case '/error':
            raise ValueError('expected')
    lines = [ascii(environ.get(key)) for key in ('REQUEST_METHOD', 'SCRIPT_NAME', 'PATH_INFO', 'QUERY_STRING', 'REMOTE_ADDR', 'CONTENT_TYPE')]
    lines += [hashlib.pbkdf2_hmac('sha256', body, b'salt', 10).hex(), f'count {next(count)}']
    lines += sorted(f'{key[5:].replace("_", "-")}: {value}' for key, value in environ.items() if key.startswith('HTTP_'))
    return '\n'.join(lines).encode()


def app(environ, start_response):
    body = answer(environ, environ['wsgi.input'].read())
    start_response('200 OK', [('Content-Type', 'text/plain'), ('Set-Cookie', 'a=1'), ('Set-Cookie', 'b=2')])
    return [body]

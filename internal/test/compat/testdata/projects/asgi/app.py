import asyncio


async def app(scope, receive, send):
    if scope['type'] != 'http':
        return
    if scope['path'] == '/error':
        raise ValueError('expected')
    body, more = b'', True
    while more:
        message = await receive()
        body, more = body + message.get('body', b''), message.get('more_body')
    lines = [ascii(scope[key]).encode() for key in ('method', 'scheme', 'root_path', 'path', 'raw_path', 'query_string')]
    lines += sorted(b': '.join(header) for header in scope['headers'])
    await send({'type': 'http.response.start', 'status': 200, 'headers': [(b'content-type', b'text/plain')]})
    await send({'type': 'http.response.body', 'body': b'\n'.join(lines) + b'\n', 'more_body': True})
    await asyncio.sleep(0.001)
    await send({'type': 'http.response.body', 'body': body})

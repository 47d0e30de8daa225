"""The buckets and queues of the perigee module."""
from perigee import Bucket, Queue, ServiceError

notes = Bucket('notes')


def failure(function, *args, **options):
    try:
        function(*args, **options)
    except ServiceError as e:
        return f'{type(e).__name__} {e.status}'


def handler(request):
    match request.path:
        case '/values':
            key = 'a/ü ?%'
            etag = notes.put(key, {'n': 1}, if_absent=True)
            notes.put(key, {'n': 2}, if_match=notes.get(key).etag, ttl=3600)
            seen = [notes.get(key).json(), notes.get(key).content_type, failure(notes.put, key, '', if_match=etag), failure(notes.add, key)]
            notes.delete(key)
            return [*seen, notes.get(key), notes.add('sum', 5), notes.add('sum', -2), list(notes.keys()), failure(Bucket('other').get, 'a')]
        case '/send':
            for queue in Queue('single'), Queue('batched'):
                queue.send('once', id='order 1')
                queue.send('twice', id='order 1')
                queue.send([1], delay=0.5)
                queue.send_batch([b'bytes', 'text'])
        case '/single' | '/batched':
            for message in Queue.messages(request.headers, request.body):
                notes.put(f'got{request.path}/{message.id}', message.body)
        case '/received':
            return [' '.join(sorted(notes.get(key).text for key in notes.keys(prefix))) for prefix in ('got/single/', 'got/batched/')]

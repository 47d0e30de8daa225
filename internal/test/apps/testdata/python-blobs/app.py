"""The blob stores of the perigee module."""
import hashlib
import io

from perigee import BlobStore, Response, ServiceError

files = BlobStore('files')


def failure(function, *args, **options):
    try:
        function(*args, **options)
    except ServiceError as e:
        return f'{type(e).__name__} {e.status}'
    except (KeyError, ValueError) as e:
        return type(e).__name__


def read(key, **options):
    with files.get(key, **options) as download:
        return download.read().decode()


def broken():
    yield b'beginning'
    raise KeyError


def handler(request):
    match request.path:
        case '/objects':
            key = '../ü ?%'
            files.put(key, 'hello', content_type='text/plain', metadata={'Owner': 'zoë'}, if_absent=True)
            blob = files.head(key)
            seen = [blob.etag == hashlib.md5(b'hello').hexdigest(), blob.headers, blob.metadata, read(key, offset=-3), read(key, offset=1, length=2, if_match=blob.etag)]
            seen += [failure(files.put, key, '', if_absent=True), failure(files.put, key, '', checksums={'md5': blob.etag})]
            files.delete(key, 'missing')
            return [*seen, files.head(key), files.get(key), failure(BlobStore('other').head, 'a')]
        case '/upload':
            return files.put('stream', request.stream).size
        case '/download':
            return Response(files.get('stream').chunks())
        case '/failures':
            wrong_sizes = [failure(files.put, 'f', io.BytesIO(b'abc'), size=size) for size in (2, 4)]
            return [failure(files.put, 'f', broken()), *wrong_sizes, failure(files.put, 'f', bytes(9 << 20)), files.head('f')]
        case '/metadata':
            return [failure(files.put, 'm', '', metadata={'a': 'x' * size}) for size in (8191, 8192, 50_000)]
        case '/listing':
            keys = [files.put(key, b'').key for key in ('l/a', 'l/b/1', 'l/c')]
            page = files.page('l/', delimiter='/', limit=2)
            seen = [[blob.key for blob in files.list('l/')], [blob.key for blob in page.blobs], page.prefixes, page.cursor is not None]
            files.delete(*keys)
            return [*seen, list(files.list('l/'))]
        case '/multipart':
            upload = files.create_upload('film')
            parts = [upload.put(1, bytes(5 << 20)), files.resume_upload('film', upload.id).put(2, 'end')]
            return [upload.complete(parts).size, read('film', offset=-4), failure(upload.put, 3, '')]
    return 'ok'

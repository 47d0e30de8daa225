import json

from perigee import BlobStore, Request, Response

files = BlobStore('files')


def handler(request: Request) -> Response:
    upload = files.sign('python', method='PUT', max_size=200, if_absent=True)
    download = files.sign('python', expires_in=600)
    return Response(json.dumps([upload.path, download.path]), headers={'access-control-allow-origin': '*'})

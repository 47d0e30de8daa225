import os
from collections.abc import Iterable
from urllib.parse import parse_qsl
from urllib.request import urlopen
from wsgiref.types import StartResponse, WSGIEnvironment


def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    query = dict(parse_qsl(environ["QUERY_STRING"]))
    wait = int(query.get("wait", 0))
    if wait:
        with urlopen(f"{os.environ['ORIGIN']}/{wait}") as response:
            response.read()
    x = 0
    for i in range(int(query.get("work", 0))):
        x = (x * 31 + i) & 0xFFFF
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [b"hello"]

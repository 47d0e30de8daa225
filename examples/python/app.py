"""A small shop: GET /items, POST /items, and /echo, which streams the request body back."""
import json
from urllib.parse import parse_qs, urlsplit

from componentize_py_types import Err, Ok
from wit_world import exports
from wit_world.imports.streams import StreamError_Closed
from wit_world.imports.types import (
    Fields, IncomingRequest, Method_Get, Method_Post, OutgoingBody, OutgoingResponse, ResponseOutparam,
)

ITEMS = [{"id": 1, "name": "lamp"}, {"id": 2, "name": "vase"}]


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        url = urlsplit(request.path_with_query() or "/")
        match request.method(), url.path:
            case Method_Get(), "/items":
                wanted = parse_qs(url.query).get("name", [""])[0]
                answer(response_out, 200, [item for item in ITEMS if wanted in item["name"]])
            case Method_Post(), "/items":
                answer(response_out, *add(b"".join(body(request))))
            case _, "/echo":
                kind = request.headers().get("content-type") or [b"text/plain"]
                send(response_out, 200, [("content-type", kind[0])], body(request))
            case _:
                answer(response_out, 404, {"error": f"no {url.path} here"})


def add(text: bytes):
    """Does not store the item, because each request starts with the original list."""
    try:
        name = json.loads(text)["name"]
    except (ValueError, KeyError, TypeError):
        return 400, {"error": "an item must have a name"}
    item = {"id": len(ITEMS) + 1, "name": name}
    return 201, item, ("location", f"/items/{item['id']}".encode())


def body(request: IncomingRequest):
    """Yields chunks of the request body as they arrive."""
    with request.consume() as incoming, incoming.stream() as stream:
        while True:
            try:
                yield stream.blocking_read(65536)
            except Err as end:
                if isinstance(end.value, StreamError_Closed):
                    return
                raise


def answer(out: ResponseOutparam, status: int, value, *headers):
    send(out, status, [("content-type", b"application/json"), *headers], [json.dumps(value).encode()])


def send(out: ResponseOutparam, status: int, headers, parts):
    response = OutgoingResponse(Fields.from_list(headers))
    response.set_status_code(status)
    outgoing = response.body()
    ResponseOutparam.set(out, Ok(response))
    with outgoing.write() as stream:
        for part in parts:
            for i in range(0, len(part), 4096):  # one write is limited to 4096 bytes
                stream.blocking_write_and_flush(part[i:i + 4096])
    OutgoingBody.finish(outgoing, None)

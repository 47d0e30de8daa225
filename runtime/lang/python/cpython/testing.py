"""Helps unit tests to call a handler. A deployed function does not have this module."""
import io
import urllib.parse
from collections.abc import Mapping
from types import SimpleNamespace

from perigee import Request


def make_request(url: str = '/', method: str = 'GET', headers: Mapping[str, str] | None = None, body: bytes = b'') -> Request:
    """Returns a request for a URL, or for a path on localhost."""
    url = urllib.parse.urljoin('https://localhost', url)
    parts = urllib.parse.urlsplit(url)
    return Request(SimpleNamespace(method=method, url=url, path=parts.path or '/', query=parts.query, headers=(headers or {}).items(), body=io.BytesIO(body)))

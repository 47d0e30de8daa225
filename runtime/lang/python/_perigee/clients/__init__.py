"""Sends the requests of HTTP libraries through the host.

The host's HTTP client has fixed TLS settings. A request with its own CA, client certificate, fingerprint, proxy or Host
header uses the library's own code on a TCP socket instead, so that no option is ignored.
"""
from .. import hooks
from . import httpclient


def install() -> None:
    httpclient.install()
    hooks.on_import('urllib3.util.wait', '_perigee.clients.urllib3:patch_wait')
    hooks.on_import('urllib3.connection', '_perigee.clients.urllib3:patch_connections')
    hooks.on_import('httpcore', '_perigee.clients.httpcore:patch')
    hooks.on_import('httpcore2', '_perigee.clients.httpcore:patch')
    hooks.on_import('aiohttp', '_perigee.clients.aiohttp:patch')

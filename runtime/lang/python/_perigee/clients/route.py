"""Chooses between the host's HTTP client and a TCP socket."""
import contextlib
import enum
from collections.abc import Iterator
from typing import Any


class Route(enum.IntEnum):
    HOST = 0
    PREFER_SOCKET = 1  # Verification is off. If no socket can be opened, the host's stricter check is acceptable.
    SOCKET = 2


def for_context(context: Any, public_roots: bool = False) -> Route:
    """Returns the route that honours an ssl.SSLContext. With public_roots, the library loads those when it connects."""
    context = getattr(context, '_ctx', context)  # The package truststore wraps the real context.
    if context is None or context.check_hostname and not context.perigee_customized():
        return Route.HOST
    saved = context.check_hostname, context.verify_mode, context._system_roots
    context._system_roots |= public_roots or not context.verify_mode
    context.check_hostname = True  # This also turns verification on.
    try:
        return Route.SOCKET if context.perigee_customized() else Route.PREFER_SOCKET
    finally:
        context.check_hostname, context.verify_mode, context._system_roots = saved


@contextlib.contextmanager
def socket_attempt(route: Route, host: str, port: int, errors: type[Exception] = OSError) -> Iterator[None]:
    """Suppresses a failure to connect if the request may go through the host instead, and otherwise explains it."""
    try:
        yield
    except errors as e:
        if route is Route.SOCKET:
            e.add_note(f'A request with its own TLS settings, proxy or Host header needs "tcp://{host}:{port}", '
                       "or the proxy's address, under outbound in perigee.toml.")
            raise

"""Takes the place of the host's services outside a function."""
from types import SimpleNamespace
from typing import Any, NoReturn


def unavailable(*args: object) -> NoReturn:
    raise RuntimeError('stores and queues exist only inside a function: run `perigee dev -- pytest`, and send requests to $PERIGEE_URL')


outbound: Any = SimpleNamespace(Call=unavailable, exchange=unavailable)
wasi: Any = SimpleNamespace(block=unavailable)

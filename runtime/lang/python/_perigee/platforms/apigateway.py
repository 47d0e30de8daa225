"""Routes requests to the handlers of a SAM template or a serverless.yml, as API Gateway does."""
import importlib
from collections.abc import Callable
from typing import Any

from ..exchange import Exchange, Handler
from ..program import settings
from . import aws


def load(target: dict[str, str]) -> Callable[..., Any]:
    handler: Callable[..., Any] = getattr(importlib.import_module(target['module']), target['export'])
    aws.prepare(handler)
    return handler


def rank(route: dict[str, Any]) -> tuple[list[int], bool]:
    """Literal segments win over {name} and then {name+}, and a named method wins over ANY."""
    segments = [3 if s == '$default' else 2 if s.endswith('+}') else int(s.endswith('}')) for s in route['path'].split('/')]
    return segments, route['method'] == 'ANY'


def match(pattern: str, path: str) -> dict[str, str] | None:
    """Returns the path parameters, still percent-encoded, or None if the path does not match."""
    parameters: dict[str, str] = {}
    if pattern == '$default':
        return parameters
    segments = [segment for segment in path.split('/') if segment]
    for part in filter(None, pattern.split('/')):
        count = len(segments) if part.endswith('+}') else 1
        value, segments = '/'.join(segments[:count]), segments[count:]
        if part.startswith('{') and value:
            parameters[part.strip('{+}')] = value
        elif value != part:
            return None
    return None if segments else parameters


def adapt(routes: list[dict[str, Any]]) -> Handler:
    aws.define_environment()
    table = [(route, load(route['target'])) for route in sorted(routes, key=rank)]
    triggered = {t['id']: load(t['target']) for t in settings.get('triggers', ()) if 'target' in t}

    def serve(exchange: Exchange) -> None:
        if handler := triggered.get(aws.find_trigger(exchange).get('id')):
            return aws.invoke(handler, exchange)
        for route, handler in table:
            if route['method'] in ('ANY', exchange.method) and (parameters := match(route['path'], exchange.path)) is not None:
                return aws.invoke(handler, exchange, version=route['version'], gateway=route.get('gateway'), routeMethod=route['method'],
                                  routePath=route['path'], pathParameters=parameters)
        return aws.reject(exchange, 404, 'Not Found')
    return serve

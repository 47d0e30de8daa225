"""Google Cloud Functions, served by the project's own copy of functions-framework."""
import ast
import importlib
import importlib.util
import os
from collections.abc import Callable
from typing import Any

from ..exchange import Exchange, Handler

DECORATORS = 'http', 'cloud_event', 'typed'


def find_target(source: bytes, file: str, attribute: str) -> str | None:
    """Returns the name of the function to serve. The framework needs it before it imports the file."""
    if target := os.environ.get('FUNCTION_TARGET'):
        return attribute or target
    names = [node.name for node in ast.parse(source, file).body if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef))
             and any(ast.unparse(d).partition('(')[0].rpartition('.')[2] in DECORATORS for d in node.decorator_list)]
    if attribute:
        return attribute if attribute in names else None
    if len(names) > 1:
        raise TypeError(f'{file} defines several functions ({", ".join(names)}): select one with FUNCTION_TARGET under [env] in perigee.toml')
    return names[0] if names else None


def adapt(file: str, target: str, adapt_app: Callable[[Any], Handler]) -> Handler:
    if not importlib.util.find_spec('functions_framework'):
        raise ImportError("a Google Cloud function needs Google's functions-framework among the project's dependencies")
    framework = importlib.import_module('functions_framework')
    handler = adapt_app(framework.create_app(target, os.path.abspath(file)))
    if framework._function_registry.get_func_signature_type(target, None) in ('http', 'typed'):
        return handler

    def serve_event(exchange: Exchange) -> None:
        """On Google Cloud, clients cannot call an event function either."""
        if exchange.header('perigee-trigger'):
            handler(exchange)
        else:
            exchange.respond(403, [('content-type', 'text/plain')], b'Only triggers can call this function.\n')
    return serve_event

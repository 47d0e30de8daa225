"""Imports the program and selects the adapter for its entry point."""
import ast
import errno
import importlib
import importlib.metadata
import inspect
import operator
import os
import re
import sys
from types import ModuleType
from typing import Any

from . import shadowing, simple, wsgi
from .exchange import Handler
from .program import ROOT, settings


def extend_path() -> None:
    file = settings['file']
    folders = settings.get('path') or ['.', 'src', 'lib', os.path.dirname(file)]
    sys.path += filter(os.path.isdir, dict.fromkeys(os.path.normpath(f'{ROOT}/{folder}') for folder in folders))
    shadowing.install(os.path.normpath(f'{ROOT}/{folders[0]}'))


def load() -> Handler:
    file = settings['file']
    extend_path()
    try:
        attribute = settings.get('attribute') or settings.get('lambda', {}).get('handler', '')
        handler = load_vercel_router(attribute) if 'vercel' in settings else load_handler(file, attribute)
    except importlib.metadata.PackageNotFoundError as e:
        e.add_note('If this is your own project, set a static version in pyproject.toml or install the project into .venv. '
                   'Otherwise, declare the package as a dependency.')
        raise
    except OSError as e:
        if e.errno == errno.EROFS:
            e.add_note('Project files are read-only. Use /tmp for temporary files, and a bucket or a database for data. '
                       'If a directory only has to exist, add a file such as .keep to it before you deploy.')
        raise
    return handler


def load_vercel_router(attribute: str) -> Handler:
    from .platforms import vercel
    config = settings['vercel']
    app = load_handler(config['app'], attribute) if config['app'] else None
    return vercel.Router(config, app, adapt_module).serve


def load_handler(file: str, attribute: str) -> Handler:
    if 'routes' in settings.get('lambda', {}):
        from .platforms import apigateway
        return apigateway.adapt(settings['lambda']['routes'])
    with open(file, 'rb') as f:
        source = f.read()
    if 'FUNCTION_TARGET' in os.environ or b'functions_framework' in source:
        from .platforms import google
        if target := google.find_target(source, file, attribute):
            return google.adapt(file, target, adapt)
    if os.path.exists(os.path.join(os.path.dirname(file), 'function.json')) and os.path.exists('host.json'):
        from .platforms import azure
        return azure.adapt(azure.functions_in_folders())
    if settings.get('lambda', {}).get('handler') or defines_lambda_handler(source, attribute):
        from .platforms import aws
        aws.define_environment()
    module = importlib.import_module(settings.get('module') or file.removesuffix('.py').replace('/', '.'))
    handler = adapt_module(module, attribute)
    is_lambda = getattr(handler, '__module__', '') == f'{__package__}.platforms.aws'
    if refusal := settings.get('lambda', {}).get('errorIfLambda' if is_lambda else 'errorUnlessLambda'):
        raise TypeError(refusal)
    return handler


def adapt_module(module: ModuleType, attribute: str = '') -> Handler:
    name = attribute or find_attribute(module)
    return adapt(evaluate(module, name), name)


def defines_lambda_handler(source: bytes, attribute: str) -> bool:
    """Recognizes a handler before its module is imported, because top-level code may read Lambda's variables."""
    pattern = rf'def {re.escape(attribute or "handler")}\([^)]*,\s*_?(context|ctx)\b'
    if attribute in ('', 'lambda_handler'):
        pattern += r'|(def )?lambda_handler\b'
    return bool(re.search(f'^({pattern})', source.decode('utf-8-sig', 'replace'), re.MULTILINE))


def find_attribute(module: ModuleType) -> str:
    names = [name for name in ('app', 'application', 'lambda_handler', 'handler')
             if callable(value := getattr(module, name, None)) or is_azure_app(value)]
    # Powertools calls its router app, but the decorators are on the handler.
    if len(names) > 1 and names[0] == 'app' and parameters(module.app)[:1] == ['event']:
        del names[0]
    names += [f'{name}()' for name in ('create_app', 'make_app') if callable(getattr(module, name, None))]
    if is_handler_class(getattr(module, 'Handler', None)):
        names.append('Handler')
    if not names:
        for name, value in vars(module).items():
            refuse_mcp_server(value, name)
        raise TypeError(f'{settings["file"]} has no entry point: define app or application (WSGI, ASGI or Azure Functions), create_app(), '
                        'lambda_handler(event, context) or handler(request), or set source to "module:attribute"')
    return names[0]


def refuse_mcp_server(value: object, name: str) -> None:
    """Leaves it to the author to create the app, because the options of run(), or its stdio transport, would be ignored."""
    for method in 'http_app', 'streamable_http_app':  # FastMCP, and the official package
        if hasattr(type(value), method):
            accepted = inspect.signature(getattr(value, method)).parameters
            options = ', '.join(f'{key}={setting!r}' for key, setting in (('host', '0.0.0.0'), ('stateless_http', True)) if key in accepted)
            raise TypeError(f'{name} is an MCP server, and a function serves its ASGI application: add this line to {settings["file"]}\n'
                            f'    app = {name}.{method}({options})')


def evaluate(module: ModuleType, attribute: str) -> Any:
    """Resolves a dotted name or, as gunicorn does, a call of a factory with literal arguments."""
    node = ast.parse(attribute, mode='eval').body
    if not isinstance(node, ast.Call):
        return operator.attrgetter(attribute)(module)
    factory = operator.attrgetter(ast.unparse(node.func))(module)
    return factory(*map(ast.literal_eval, node.args), **{str(k.arg): ast.literal_eval(k.value) for k in node.keywords})


def is_azure_app(value: object) -> bool:
    return any(cls.__module__.startswith('azure.functions.') for cls in type(value).__mro__)


def is_handler_class(value: object) -> bool:
    return isinstance(value, type) and any(cls.__name__ == 'BaseHTTPRequestHandler' for cls in value.__mro__)


def parameters(function: Any, required: bool = False) -> list[str]:
    """Returns the names of the positional parameters."""
    try:
        found = inspect.signature(function, annotation_format=importlib.import_module('annotationlib').Format.FORWARDREF)
    except (TypeError, ValueError):
        return []
    return [p.name for p in found.parameters.values() if p.kind < p.VAR_POSITIONAL and (p.default is p.empty or not required)]


def adapt(app: Any, name: str = 'app') -> Handler:
    """Chooses the interface from the name and the signature of the entry point."""
    if is_azure_app(app):
        from .platforms import azure
        return azure.adapt(azure.functions_of_app(app))
    if is_handler_class(app):
        from . import httpserver
        return httpserver.adapt(app)
    if not callable(app):
        refuse_mcp_server(app, name)
        raise TypeError(f'the entry point {name} is not callable: its type is {type(app).__name__}')
    names, count = [p.strip('_') for p in parameters(app)], len(parameters(app, required=True))
    is_application = name in ('app', 'application') or name.endswith(')')
    is_async = inspect.iscoroutinefunction(app) or inspect.iscoroutinefunction(type(app).__call__)
    if names[:1] == ['environ'] or names[1:2] == ['start_response']:
        return wsgi.adapt(app)
    if names[1:2] in (['context'], ['ctx']) and (count == 2 or names[0] == 'event') or name == 'lambda_handler' or (
            not is_application and (count == 2 and inspect.isfunction(app) or settings.get('lambda', {}).get('handler'))):
        from .platforms import aws
        return aws.adapt(app)
    if not is_application and not count and name.startswith(('create_', 'make_', 'get_')):
        return adapt(app())
    if not is_application and (count == 1 or name == 'handler' and not count):
        return simple.adapt(app)
    if is_async and count in (0, 3) or names[:1] == ['scope'] and count == 3:
        from . import asgi
        return asgi.Server(app).serve
    if count not in (0, 2) or is_async:
        raise TypeError(f'{name}({", ".join(names)}) is not a WSGI or ASGI 3 application, a Lambda handler or handler(request)')
    return wsgi.adapt(app)

"""HTTP-triggered Azure Functions, in the decorator model and in the older function.json model."""
import glob
import hmac
import importlib
import importlib.machinery
import importlib.util
import inspect
import json
import logging
import os
import sys
import threading
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qs

from ..exchange import Exchange, Handler
from .routes import Template

sdk = importlib.import_module('azure.functions')

# The secrets whose values grant each authorization level.
KEYS = {'anonymous': [], 'function': ['AZURE_FUNCTION_KEY', 'AZURE_MASTER_KEY'], 'admin': ['AZURE_MASTER_KEY']}


def read_json(file: str) -> Any:
    with open(file, encoding='utf-8-sig') as f:
        return json.load(f)


class Output:
    """The azure.functions.Out parameter of a named HTTP output binding."""
    value: object = None

    def set(self, value: object) -> None:
        self.value = value

    def get(self) -> object:
        return self.value


class Function:
    def __init__(self, name: str, run: Callable[..., Any], bindings: list[dict[str, Any]], folder: str = '.') -> None:
        for binding in bindings:
            if binding['type'].lower() not in ('httptrigger', 'http'):
                raise TypeError(f'the Azure function {name} has a {binding["type"]} binding, but only HTTP bindings are supported: '
                                f'use a Perigee trigger (docs/write/triggers.md), or set AzureWebJobs_{name}_Disabled = "true" under [env]')
        by_type = {binding['type'].lower(): binding for binding in bindings}
        trigger = by_type['httptrigger']
        host = read_json('host.json') if os.path.exists('host.json') else {}
        prefix = host.get('extensions', {}).get('http', {}).get('routePrefix', 'api')
        self.name, self.run, self.folder = name, run, os.path.abspath(folder)
        self.input, self.output = trigger['name'], by_type.get('http', {}).get('name')
        self.takes_context = 'context' in inspect.signature(run).parameters and 'context' not in (self.input, self.output)
        self.template = Template(f'{prefix}/{trigger.get("route") or name}')
        self.methods = [method.upper() for method in trigger.get('methods') or ()]
        secrets = KEYS[(trigger.get('authLevel') or 'function').lower()]
        self.keys = [os.environ[secret].encode() for secret in secrets if os.environ.get(secret)]
        if secrets and not self.keys:
            raise PermissionError(f'the Azure function {name} requires an access key: add the secret {secrets[0]}, or make its auth level anonymous')
        self.runner = importlib.import_module('_perigee.background').Runner() if inspect.iscoroutinefunction(run) else None

    def serve(self, exchange: Exchange, route_params: dict[str, str]) -> None:
        params = {name: ','.join(values) for name, values in parse_qs(exchange.query, keep_blank_values=True).items()}
        offered = (exchange.header('x-functions-key') or params.get('code', '')).encode()
        if self.keys and not any(hmac.compare_digest(offered, key) for key in self.keys):
            return exchange.respond(401)
        headers: dict[str, str] = {}
        for name, value in exchange.headers_with_host():
            headers[name] = f'{headers[name]},{value}' if name in headers else value
        request = sdk.HttpRequest(exchange.method, exchange.url, headers=headers, params=params, route_params=route_params, body=exchange.body.readall())
        arguments, output = {self.input: request}, Output()
        if self.takes_context:
            arguments['context'] = self.context(exchange)
        if self.output not in (None, '$return'):
            arguments[self.output] = output

        def finish(returned: object) -> None:
            if returned is not None and self.output != '$return':
                raise RuntimeError(f'function {self.name!r} without a $return binding returned a non-None value')
            send(exchange, output.value if returned is None else returned)

        async def serve_async() -> None:
            finish(await self.run(**arguments))

        if self.runner:
            self.runner.serve(exchange, serve_async())
        else:
            finish(self.run(**arguments))

    def context(self, exchange: Exchange) -> object:
        parent, state = exchange.header('traceparent'), exchange.header('tracestate')
        attributes: dict[str, str] = {}
        trace = SimpleNamespace(trace_parent=parent, Traceparent=parent, trace_state=state, Tracestate=state, attributes=attributes, Attributes=attributes)
        return SimpleNamespace(
            invocation_id=exchange.header('perigee-request-id'), function_name=self.name, function_directory=self.folder,
            thread_local_storage=threading.local(), retry_context=SimpleNamespace(retry_count=0, max_retry_count=0, exception=None),
            trace_context=trace)


def send(exchange: Exchange, response: Any) -> None:
    if response is None:
        return exchange.respond(204)
    if isinstance(response, str):
        response = sdk.HttpResponse(response)
    if not isinstance(response, sdk.HttpResponse):
        raise TypeError(f'an Azure function must return an HttpResponse or a string, not {type(response).__name__}')
    headers = list(response.headers.items())
    if 'content-type' not in response.headers:
        headers.append(('content-type', response.mimetype + (f'; charset={response.charset}' if response.mimetype.startswith('text/') else '')))
    exchange.respond(int(response.status_code), headers, response.get_body())


def is_enabled(name: str) -> bool:
    return os.environ.get(f'AzureWebJobs_{name}_Disabled', '').lower() not in ('1', 'true')


def functions_of_app(app: Any) -> list[Function]:
    return [Function(f.get_function_name(), f.get_user_function(), json.loads(f.get_function_json())['bindings'])
            for f in app.get_functions() if is_enabled(f.get_function_name())]


def functions_in_folders() -> list[Function]:
    """Like Azure's worker, it imports the functions from the package __app__, so that they can import their siblings."""
    spec = importlib.machinery.ModuleSpec('__app__', None)
    spec.submodule_search_locations = [os.getcwd()]
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    functions = []
    for file in sorted(glob.glob('*/function.json')):
        name, config = os.path.dirname(file), read_json(file)
        if is_enabled(name) and not config.get('disabled'):
            script = os.path.normpath(os.path.join(name, config.get('scriptFile', '__init__.py')))
            module = importlib.import_module('__app__.' + script.removesuffix('.py').removesuffix('/__init__').replace('/', '.'))
            functions.append(Function(name, getattr(module, config.get('entryPoint', 'main')), config['bindings'], name))
    return functions


def adapt(functions: list[Function]) -> Handler:
    logging.basicConfig(stream=sys.stdout, level=logging.INFO, format='[%(levelname)s] %(message)s')
    functions.sort(key=lambda function: function.template.rank)

    def serve(exchange: Exchange) -> None:
        for function in functions:
            if (not function.methods or exchange.method in function.methods) and (params := function.template.match(exchange.path)) is not None:
                return function.serve(exchange, params)
        exchange.respond(404)
    return serve

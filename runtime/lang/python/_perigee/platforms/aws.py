"""AWS Lambda handlers. The host converts between HTTP and Lambda's events (package lambda)."""
import decimal
import inspect
import io
import json
import logging
import os
import sys
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote

from .. import host
from ..exchange import Exchange, Handler, flush_logs, log_exception
from ..program import ROOT, settings

# Lambda's own limits.
MAX_PAYLOAD = 6 << 20
MAX_TIMEOUT_MS = 900_000

config = {**settings, **settings.get('lambda', {})}
encode_scalar = json.JSONEncoder(ensure_ascii=False).encode


class LambdaContext:
    function_version = '$LATEST'
    client_context = tenant_id = None

    def __init__(self, exchange: Exchange) -> None:
        name, region = config.get('name', ''), exchange.header('perigee-region')
        self.function_name = name
        self.identity = SimpleNamespace(cognito_identity_id=None, cognito_identity_pool_id=None)
        self.aws_request_id = exchange.header('perigee-request-id')
        self.invoked_function_arn = f'arn:aws:lambda:{region}:000000000000:function:{name}'
        self.memory_limit_in_mb = str(config.get('memory', 0))
        self.log_group_name, self.log_stream_name = f'/aws/lambda/{name}', region
        self._deadline = time.monotonic() + (config.get('timeout') or MAX_TIMEOUT_MS) / 1000

    def get_remaining_time_in_millis(self) -> int:
        return max(0, int((self._deadline - time.monotonic()) * 1000))

    def log(self, message: object) -> None:
        sys.stdout.write(str(message))


class RestHeaders(dict[str, Any]):
    """A REST API keeps the client's spelling, such as X-GitHub-Event, but the gateway knows only the canonical X-Github-Event."""

    def _key(self, name: Any) -> Any:
        if super().__contains__(name) or not isinstance(name, str):
            return name
        canonical = '-'.join(word.capitalize() for word in name.split('-'))
        return canonical if super().__contains__(canonical) else name

    def __contains__(self, name: object) -> bool:
        return super().__contains__(self._key(name))

    def __getitem__(self, name: str) -> Any:
        return super().__getitem__(self._key(name))

    def __delitem__(self, name: str) -> None:
        super().__delitem__(self._key(name))

    def get(self, name: str, default: Any = None, /) -> Any:
        return super().get(self._key(name), default)

    def pop(self, name: str, /, *default: Any) -> Any:
        return super().pop(self._key(name), *default)

    def copy(self) -> 'RestHeaders':
        return RestHeaders(self)


def define_environment() -> None:
    """Provides Lambda's variables and log output. Other programs must not get the variables, because packages detect Lambda by them."""
    os.environ.setdefault('AWS_LAMBDA_FUNCTION_NAME', config.get('name', ''))
    os.environ.setdefault('AWS_LAMBDA_FUNCTION_VERSION', LambdaContext.function_version)
    os.environ.setdefault('AWS_LAMBDA_FUNCTION_MEMORY_SIZE', str(config.get('memory', 0)))
    os.environ.setdefault('AWS_REGION', os.environ.get('AWS_DEFAULT_REGION', 'us-east-1'))
    os.environ.setdefault('AWS_DEFAULT_REGION', os.environ['AWS_REGION'])  # boto3 reads only this one.
    os.environ.setdefault('LAMBDA_TASK_ROOT', os.path.normpath(f'{ROOT}/{settings.get("path", ".")[0]}'))
    # This prints the records of top-level code. A handler on the root logger would disable the program's own basicConfig call.
    if logging.lastResort:
        logging.lastResort.setLevel(logging.NOTSET)


def prepare(handler: Callable[..., Any]) -> None:
    if inspect.iscoroutinefunction(handler):
        raise TypeError('a Lambda handler cannot be async: call asyncio.run from an ordinary function')
    define_environment()
    # Handlers rely on Lambda having configured the root logger.
    logging.basicConfig(stream=sys.stdout, format='[%(levelname)s] %(message)s')


def adapt(handler: Callable[..., Any]) -> Handler:
    prepare(handler)

    def serve(exchange: Exchange) -> None:
        if config.get('http') == 'off' and not exchange.header('perigee-trigger'):
            reject(exchange, 404, 'Not Found')
        else:
            invoke(handler, exchange)
    return serve


def reject(exchange: Exchange, status: int, message: str) -> None:
    exchange.respond(status, [('content-type', 'application/json')], json.dumps({'message': message}).encode())


def find_trigger(exchange: Exchange) -> dict[str, Any]:
    """Finds a trigger by the request's path, which may have a route's prefix, or by its source if triggers share a path."""
    kind, source = exchange.header('perigee-trigger'), exchange.header('ce-source').rpartition('/')[2]
    found = [t for t in settings.get('triggers', ()) if t['kind'] == kind and unquote(exchange.path).rstrip('/').endswith(t['path'].rstrip('/'))]
    return max(found, key=lambda t: (t['id'] == source, len(t['path']))) if found else {}


def invoke(handler: Callable[..., Any], exchange: Exchange, **route: object) -> None:
    triggered, stream = exchange.header('perigee-trigger'), io.BytesIO()
    while chunk := exchange.body.read(65536):
        stream.write(chunk)
        if stream.tell() > MAX_PAYLOAD and not triggered:
            return reject(exchange, 413, 'Request Entity Too Large')
    trigger = find_trigger(exchange)
    call = {
        'function': config.get('name'), 'version': config.get('http'), 'gateway': config.get('gateway'), 'queue': trigger.get('name'),
        'method': exchange.method, 'url': exchange.url, 'headers': exchange.headers_with_host(), **route,
    }
    try:
        event = json.loads(trigger.get('input') or host.call('lambda.event', call, stream.getvalue()))
        if call['version'] == '1.0' and not call['gateway'] and not triggered:
            event.update(headers=RestHeaders(event['headers']), multiValueHeaders=RestHeaders(event['multiValueHeaders']))
        result = handler(event, LambdaContext(exchange))
        payload = result if isinstance(result, bytes) else to_json(result).encode(errors='backslashreplace')
        line, _, body = host.call('lambda.response', call, payload).partition(b'\n')
    except Exception:
        if triggered or call['version'] != '1.0' or call['gateway'] == 'http':
            raise
        log_exception()  # REST APIs and load balancers respond with 502.
        flush_logs()
        host.call('http.failed')
        return reject(exchange, 502, 'Internal server error')
    head = json.loads(line)
    exchange.respond(head['status'], [(name, value.encode().decode('latin-1')) for name, value in head['headers']], body)


def to_json(value: Any) -> str:
    """Serializes like Lambda's runtime client: decimals keep their digits, named tuples are objects, and bytes are text."""
    if isinstance(value, decimal.Decimal):
        return 'NaN' if value.is_nan() else str(value)
    if isinstance(value, bytes):
        value = value.decode()
    elif callable(getattr(value, '_asdict', None)):
        value = value._asdict()
    if isinstance(value, dict):
        return '{' + ', '.join(f'{to_json_key(key)}: {to_json(item)}' for key, item in value.items()) + '}'
    if isinstance(value, (list, tuple)):
        return '[' + ', '.join(map(to_json, value)) + ']'
    return encode_scalar(value)


def to_json_key(key: object) -> str:
    if not isinstance(key, (str, bytes, int, float, decimal.Decimal, type(None))):
        raise TypeError(f'keys must be str, int, float, bool or None, not {type(key).__name__}')
    text = to_json(key)
    return text if text.startswith('"') else f'"{text}"'

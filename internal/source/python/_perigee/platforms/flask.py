"""Does Flask's first-request work before the snapshot, without running any view, hook or signal receiver."""
import contextlib
import gc
import sys
import time
from collections.abc import Iterator
from importlib import import_module
from types import FunctionType
from typing import Any

from .. import heap, wsgi
from ..exchange import Exchange, Handler

TEMPLATE_SECONDS = 1  # The remaining templates are compiled on first use.
TEMPLATE_SUFFIXES = '.html', '.htm', '.xml', '.txt', '.j2', '.jinja', '.jinja2'


def prepare() -> Iterator[Handler]:
    """Prepares the program's apps, and yields a handler that exercises Flask with an app of our own."""
    cls = sys.modules['flask.app'].Flask
    deadline = time.monotonic() + TEMPLATE_SECONDS
    for app in filter(lambda o: issubclass(type(o), cls), gc.get_referrers(*heap.family(cls))):
        with contextlib.suppress(Exception):  # A step that fails here runs again in the request that needs it.
            app.url_map.update()
            compile_templates(app, deadline)
    with contextlib.suppress(Exception):
        if not is_instrumented(cls):
            yield synthetic_handler(cls)


def compile_templates(app: Any, deadline: float) -> None:
    """Other loaders than that for files may run the program's code."""
    loaders = [part.jinja_loader for part in (app, *app.iter_blueprints()) if part.jinja_loader]
    if any(type(loader) is not import_module('jinja2').FileSystemLoader for loader in loaders):
        return
    names = [name for loader in loaders for name in loader.list_templates() if name.endswith(TEMPLATE_SUFFIXES)]
    if not names or type(app.jinja_env.loader) is not import_module('flask.templating').DispatchingJinjaLoader:
        return
    for name in names:
        if time.monotonic() < deadline:
            with contextlib.suppress(Exception):
                app.jinja_env.get_template(name)


def is_instrumented(cls: type) -> bool:
    """Reports whether other code, such as a tracing library, would see the requests of any app."""
    signals = vars(import_module('flask.signals')).values()
    if any(getattr(signal, 'receivers', None) for signal in signals if not isinstance(signal, type)):
        return True
    methods = (m for base in cls.__mro__[:-1] for m in vars(base).values() if callable(m) and not isinstance(m, (type, staticmethod)))
    return any(type(m) is not FunctionType or '/flask/' not in f'/{m.__code__.co_filename}' for m in methods)


def synthetic_handler(cls: Any) -> Handler:
    flask, app = sys.modules['flask'], cls('perigee_rehearsal', root_path='/', instance_path='/', static_folder=None)
    app.add_url_rule('/', 'json', lambda: [{'id': 1, 'name': flask.request.args.get('name', '')}])
    app.add_url_rule('/<int:number>', 'text', lambda number: flask.request.headers['accept'] + flask.url_for('json'))
    serve = wsgi.adapt(app)

    def handler(exchange: Exchange) -> None:
        with contextlib.suppress(Exception):
            serve(exchange)
            serve(Exchange(target='/1'))
    return handler

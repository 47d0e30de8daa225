"""Does Flask's first-request work before the snapshot, without running any view, hook or signal receiver."""
import contextlib
import gc
import operator
import sys
import time
from collections.abc import Iterator
from importlib import import_module
from types import FunctionType
from typing import Any, NoReturn

from .. import heap, wsgi
from ..exchange import Exchange, Handler

TEMPLATE_SECONDS = 1  # The remaining templates are compiled on first use.
TEMPLATE_SUFFIXES = '.html', '.htm', '.xml', '.txt', '.j2', '.jinja', '.jinja2'

# The attributes of a Jinja environment that affect the compiled code.
compiler_options = operator.attrgetter(
    'block_start_string', 'block_end_string', 'variable_start_string', 'variable_end_string', 'comment_start_string',
    'comment_end_string', 'line_statement_prefix', 'line_comment_prefix', 'trim_blocks', 'lstrip_blocks', 'newline_sequence',
    'keep_trailing_newline', 'autoescape', 'finalize',
)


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
    env, load, compiled = app.jinja_env, app.jinja_env.loader.load, {}
    with builtin_filters_only(env):
        for name in names:
            if time.monotonic() < deadline:
                with contextlib.suppress(Exception):
                    compiled[name] = load(env, name, env.make_globals(None))
    settings = template_settings(app)

    def load_compiled(environment: Any, name: str, globals: Any = None) -> Any:
        # A request may change the loaders or the options before it renders, for example to select a theme.
        if environment is not env or name not in compiled or template_settings(app) != settings:
            return load(environment, name, globals)
        template = compiled.pop(name)
        template.globals = {} if globals is None else globals
        return template
    env.loader.load = load_compiled


def template_settings(app: Any) -> list[object]:
    """Returns the values that determine which file a template name refers to and how it is compiled."""
    settings: list[object] = [compiler_options(app.jinja_env), *app.jinja_env.extensions]
    for part in app, *app.blueprints.values():
        settings += part.jinja_loader, *getattr(part.jinja_loader, 'searchpath', ())
    return settings


class Uncallable:
    """Has the attributes of a filter or test, which tell Jinja's compiler what to pass to it."""

    def __init__(self, function: object) -> None:
        self.function = function

    def __getattr__(self, name: str) -> Any:
        return getattr(self.function, name)

    def __call__(self, *args: object, **kwargs: object) -> NoReturn:
        raise RuntimeError('not available during startup')


@contextlib.contextmanager
def builtin_filters_only(env: Any) -> Iterator[None]:
    """Keeps Jinja's compiler from calling the program's filters and tests, which may depend on the request.

    The compiler replaces a call that has constant arguments with its result, unless the call raises an exception.
    """
    defaults = import_module('jinja2.defaults')
    filters, tests = env.filters, env.tests
    env.filters = {name: f if f is defaults.DEFAULT_FILTERS.get(name) else Uncallable(f) for name, f in filters.items()}
    env.tests = {name: f if f is defaults.DEFAULT_TESTS.get(name) else Uncallable(f) for name, f in tests.items()}
    try:
        yield
    finally:
        env.filters, env.tests = filters, tests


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

"""Sorts the routes of Flask apps and compiles their templates. See the module preload for the rules."""
import contextlib
import gc
import operator
import sys
import time
from collections.abc import Iterator
from importlib import import_module
from types import FunctionType, MethodType
from typing import Any, NoReturn

from .. import heap

TEMPLATE_SECONDS = 1  # The remaining templates are compiled on first use.
TEMPLATE_SUFFIXES = '.html', '.htm', '.xml', '.txt', '.j2', '.jinja', '.jinja2'

# The attributes of a Jinja environment that affect the compiled code.
compiler_options = operator.attrgetter(
    'block_start_string', 'block_end_string', 'variable_start_string', 'variable_end_string', 'comment_start_string',
    'comment_end_string', 'line_statement_prefix', 'line_comment_prefix', 'trim_blocks', 'lstrip_blocks', 'newline_sequence',
    'keep_trailing_newline', 'autoescape', 'finalize',
)


def preload() -> None:
    cls = sys.modules['flask.app'].Flask
    deadline = time.monotonic() + TEMPLATE_SECONDS
    for app in filter(lambda o: issubclass(type(o), cls), gc.get_referrers(*heap.family(cls))):
        with contextlib.suppress(Exception):  # A step that fails here runs again in the request that needs it.
            if is_from(type(app.url_map).update, 'werkzeug'):
                app.url_map.update()
            if (names := template_names(app)) and (env := environment(app)) and has_plain_compiler(env):
                compile_templates(app, env, names, deadline)


def is_from(value: Any, *packages: str) -> bool:
    """Reports whether a function, method or class belongs to a library, so that using it runs none of the program's code."""
    if type(value) is MethodType:
        value = value.__func__
    module = value.__globals__['__name__'] if type(value) is FunctionType else value.__module__ if issubclass(type(value), type) else ''
    return module.partition('.')[0] in packages


def template_names(app: Any) -> list[str]:
    """Lists the template files. Other loaders than that for files may run the program's code."""
    parts = [app, *app.blueprints.values()]
    if not all('jinja_loader' in vars(part) or is_from(getattr(type(part).jinja_loader, 'fget', None), 'flask') for part in parts):
        return []
    loaders = [part.jinja_loader for part in parts if part.jinja_loader is not None]
    if any(type(loader) is not import_module('jinja2').FileSystemLoader for loader in loaders):
        return []
    return [name for loader in loaders for name in loader.list_templates() if name.endswith(TEMPLATE_SUFFIXES)]


def environment(app: Any) -> Any:
    """Returns the app's Jinja environment. If the app has none yet, it adopts this one later unless its options have changed."""
    if 'jinja_env' in vars(app):
        return app.jinja_env
    create = app.create_jinja_environment
    if app.jinja_options or not all(is_from(part, 'flask') for part in (create, app.create_global_jinja_loader, app.jinja_environment)):
        return None

    def options() -> list[object]:
        return [dict(app.jinja_options), app.jinja_environment, app.config['TEMPLATES_AUTO_RELOAD'], app.debug, app.json, app.url_for]

    env, original = create(), options()

    def adopt() -> Any:
        del app.create_jinja_environment
        return env if options() == original else create()
    app.create_jinja_environment = adopt
    return env


def has_plain_compiler(env: Any) -> bool:
    """Extensions, finalize and autoescape are called during the compilation."""
    parts = [type(env), type(env.loader), env.code_generator_class, *map(type, env.extensions.values())]
    parts += [] if type(env.autoescape) is bool else [env.autoescape]
    is_dispatching = type(env.loader) is import_module('flask.templating').DispatchingJinjaLoader
    return is_dispatching and env.finalize is None and env.bytecode_cache is None and all(is_from(part, 'flask', 'jinja2') for part in parts)


def compile_templates(app: Any, env: Any, names: list[str], deadline: float) -> None:
    load, compiled = env.loader.load, {}
    with builtin_filters_only(env):
        for name in names:
            if time.monotonic() < deadline:
                with contextlib.suppress(Exception):
                    compiled[name] = load(env, name, env.make_globals(None))
    settings = template_settings(app, env)

    def load_compiled(environment: Any, name: str, globals: Any = None) -> Any:
        # A request may change the loaders or the options before it renders, for example to select a theme.
        if environment is not env or name not in compiled or template_settings(app, env) != settings:
            return load(environment, name, globals)
        template = compiled.pop(name)
        template.globals = {} if globals is None else globals
        return template
    env.loader.load = load_compiled


def template_settings(app: Any, env: Any) -> list[object]:
    """Returns the values that determine which file a template name refers to and how it is compiled."""
    settings: list[object] = [compiler_options(env), *env.extensions]
    for part in app, *app.blueprints.values():
        settings += part.jinja_loader, *getattr(part.jinja_loader, 'searchpath', ())
    return settings


class Uncallable:
    """Has the attributes of a filter or test, which tell Jinja's compiler what to pass to it."""

    def __init__(self, function: object) -> None:
        self.function = function

    def __getattr__(self, name: str) -> Any:
        if type(self.function) not in (FunctionType, MethodType, type, type(len)):  # It may be a lazy proxy.
            self()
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

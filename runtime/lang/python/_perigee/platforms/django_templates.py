"""Compiles Django's templates. See the module preload for the rules."""
import contextlib
import functools
import os
import sys
from collections.abc import Iterator
from importlib import import_module
from types import FunctionType, MethodType, ModuleType
from typing import Any, NoReturn

BACKEND = 'django.template.backends.django.DjangoTemplates'
FORM_RENDERER = 'django.forms.renderers.DjangoTemplates'
LOADERS = [f'django.template.loaders.{name}.Loader' for name in ('cached', 'filesystem', 'app_directories', 'locmem')]
SUFFIXES = '.html', '.htm', '.xml', '.txt'
SOURCE_LIMIT = 512 << 10  # characters per engine, which take about a second; the other templates are compiled on first use
OWN_PACKAGES = 'django', 'asgiref', '_perigee', 'perigee_runtime'
WRAPPERS: dict[type, str] = {
    MethodType: '__func__', staticmethod: '__func__', classmethod: '__func__', property: 'fget', functools.partial: 'func', functools.partialmethod: 'func',
}

# The interpreter specializes bytecode after it has run several times, which every request would otherwise repeat.
REHEARSALS = 4
REHEARSED_TEMPLATES = {
    'base': '{% block a %}{% endblock %}',
    'page': '{% extends "base" %}{% block a %}{% for row in rows %}{% if row.id %}{{ row.id }} {{ row.name|lower }}{% endif %}{% endfor %}{% endblock %}',
}


def preload(settings: Any) -> None:
    """The constructors of other backends and loaders may be the program's code."""
    engines = import_module('django.template').engines
    aliases = [alias for alias, backend in engines.templates.items() if backend['BACKEND'] == BACKEND]
    if not aliases or is_patched():
        return
    for alias in aliases:
        engines[alias].engine.template_context_processors
    if is_patched():  # An engine imports the tag libraries.
        return
    for alias in aliases:
        compile_templates(engines[alias].engine, '')
    if 'django.forms.renderers' in sys.modules and type(settings.FORM_RENDERER) is str and settings.FORM_RENDERER == FORM_RENDERER:
        compile_templates(sys.modules['django.forms.renderers'].get_default_renderer().engine.engine, 'django/forms/')
    rehearse()


def is_patched() -> bool:
    """Reports whether Django's template system calls foreign code, as with component libraries and tracers."""
    for name, module in list(sys.modules.items()):
        if name.startswith('django.template') and name != 'django.template.response' and type(module) is ModuleType:
            values = list(vars(module).values())
            members = [member for value in values if issubclass(type(value), type) and value.__module__ == name for member in vars(value).values()]
            if any(map(is_foreign, values + members)):
                return True
    return False


def is_foreign(value: Any) -> bool:
    """Looks at where code was defined, which functools.wraps does not hide. It evaluates no lazy object."""
    kind = type(value)
    if wrapped := WRAPPERS.get(kind):
        return is_foreign(getattr(value, wrapped))
    module = str(value.__globals__.get('__name__') if kind is FunctionType else (value if issubclass(kind, type) else kind).__module__)
    if module not in sys.modules:  # generated code, as in a named tuple
        return False
    package = module.partition('.')[0]
    return module.startswith('django.test') or package not in OWN_PACKAGES and package not in sys.stdlib_module_names


def are_builtin(loaders: Any) -> bool:
    """Checks the option loaders. An entry is a name, or a name with arguments."""
    if type(loaders) not in (list, tuple):
        return False
    entries = [entry if type(entry) in (list, tuple) else [entry] for entry in loaders]
    return all(type(name) is str and name in LOADERS and (name != LOADERS[0] or are_builtin(*args)) for name, *args in entries)


def compile_templates(engine: Any, folder: str) -> None:
    if not are_builtin(engine.loaders):
        return
    cached = import_module('django.template.loaders.cached').Loader
    for loader in engine.template_loaders:
        if type(loader) is not cached:
            continue
        compiled, size = {}, 0
        with builtin_compilers_only(engine):
            for name in dict.fromkeys(template_names(loader, folder)):
                if size < SOURCE_LIMIT:
                    with contextlib.suppress(Exception):  # The error belongs to the request that needs the template.
                        compiled[name] = super(cached, loader).get_template(name)
                        size += len(compiled[name].source)
        offer(loader, compiled)


def template_names(loader: Any, folder: str) -> Iterator[str]:
    """Lists the project's templates before those of its packages."""
    for inner in loader.loaders:
        if type(named := getattr(inner, 'templates_dict', None)) is dict:
            yield from (name for name, source in named.items() if type(name) is str and type(source) is str)
    directories = [os.fspath(path) for path in loader.get_dirs() if type(path) is str or type(path).__module__.startswith('pathlib')]
    for directory in sorted(directories, key=lambda path: '/lib/' in path):
        for parent, _, files in os.walk(os.path.join(directory, folder)):
            yield from (os.path.relpath(os.path.join(parent, file), directory) for file in files if file.endswith(SUFFIXES))


def offer(loader: Any, compiled: dict[str, Any]) -> None:
    """Moves a template into the loader's cache when a request asks for it."""
    get_template, original = loader.get_template, loader_settings(loader)

    def get_compiled(template_name: Any, skip: Any = None) -> Any:
        # A request may change the directories or the options before it renders, for example to select a theme.
        if issubclass(type(template_name), str) and template_name in compiled and loader_settings(loader) == original:
            loader.get_template_cache.setdefault(template_name, compiled.pop(template_name))
        return get_template(template_name, skip)
    loader.get_template = get_compiled


def loader_settings(loader: Any) -> list[object]:
    """Returns copies of the values that determine which source a template name refers to and how it is compiled."""
    engine = loader.engine
    settings: list[object] = [engine.debug, engine.file_charset, list(engine.dirs)]
    for inner in loader.loaders:
        settings += inner, list(getattr(inner, 'dirs', None) or ()), dict(getattr(inner, 'templates_dict', ()))
    return settings + [(dict(library.tags), dict(library.filters)) for library in libraries(engine)]


def libraries(engine: Any) -> list[Any]:
    return [*engine.template_builtins, *engine.template_libraries.values()]


def unavailable(*args: object) -> NoReturn:
    raise RuntimeError('not available during startup')


@contextlib.contextmanager
def builtin_compilers_only(engine: Any) -> Iterator[None]:
    """Keeps the parser from running the program's code, which may depend on the request.

    It calls the function of each tag, which for simple_tag and inclusion_tag is Django's, and inspects each filter.
    """
    originals = [(library, library.tags, library.filters) for library in libraries(engine)]
    for library, tags, filters in originals:
        library.tags = {name: f if type(f) is FunctionType and f.__globals__['__name__'].startswith('django.') else unavailable for name, f in tags.items()}
        library.filters = {name: f if type(f) is FunctionType else None for name, f in filters.items()}  # None fails the inspection.
    try:
        yield
    finally:
        for library, tags, filters in originals:
            library.tags, library.filters = tags, filters


def rehearse() -> None:
    """Renders a template of the runtime's own, with an engine that has only Django's tags and filters."""
    template = import_module('django.template')
    engine = template.Engine(loaders=[(LOADERS[0], [(LOADERS[3], REHEARSED_TEMPLATES)])])
    for _ in range(REHEARSALS):
        engine.render_to_string('page', {'rows': [{'id': i, 'name': 'a'} for i in range(8)]})

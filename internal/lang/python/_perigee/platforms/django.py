"""Imports the modules that Django loads in its first request. See the module preload for the rules."""
import contextlib
import os
from collections.abc import Iterator
from importlib import import_module
from types import ModuleType
from typing import Any

from .. import program

DJANGO_TEMPLATES = 'django.template.backends.django.DjangoTemplates'


def preload(used: list[str]) -> None:
    settings = import_module('django.conf').settings
    if not settings.configured or type(getattr(settings, 'ROOT_URLCONF', None)) is not str:
        return
    has_prefix = program.settings.get('strips_prefix') or os.environ.get('SCRIPT_NAME') or settings.FORCE_SCRIPT_NAME
    with record_prefix_use(used if has_prefix else []):
        import_module(settings.ROOT_URLCONF)  # An error would fail every request, so it fails the deploy.
        resolver = import_module('django.urls').get_resolver()
        if is_static(resolver):
            resolver.reverse_dict  # This compiles the patterns.
        for name in lazy_modules(settings):
            with contextlib.suppress(Exception):  # The error belongs to the request that needs the module, if any does.
                import_module(name)
        with contextlib.suppress(Exception):
            load_template_libraries()


@contextlib.contextmanager
def record_prefix_use(used: list[str]) -> Iterator[None]:
    """Watches the script prefix, on which reverse, STATIC_URL and MEDIA_URL depend. Only a request sets it."""
    urls: Any = import_module('django.urls.base')
    prefixes = urls._prefixes

    class Recorder:
        def __getattr__(self, name: str) -> Any:
            used.append('the route prefix')
            return getattr(prefixes, name)

    urls._prefixes = Recorder()
    try:
        yield
    finally:
        urls._prefixes = prefixes


def is_static(entry: Any) -> bool:
    """Reports whether a URL pattern and those below it consist of Django's own classes and plain strings."""
    resolvers = import_module('django.urls.resolvers')
    if type(entry) not in (resolvers.URLPattern, resolvers.URLResolver):
        return False
    source = {resolvers.RoutePattern: '_route', resolvers.RegexPattern: '_regex'}.get(type(entry.pattern))
    if type(entry.pattern) is not resolvers.LocalePrefixPattern and not (source and type(getattr(entry.pattern, source)) is str):
        return False
    if type(entry) is resolvers.URLPattern:
        return not any('__class__' in vars(base) for base in type(entry.callback).__mro__[:-1])  # as in a lazy proxy
    urlconf = import_module(entry.urlconf_name) if type(entry.urlconf_name) is str else entry.urlconf_name
    patterns = vars(urlconf).get('urlpatterns') if type(urlconf) is ModuleType else urlconf
    return type(patterns) in (list, tuple) and all(map(is_static, patterns or ()))


def lazy_modules(settings: Any) -> list[str]:
    names = [settings.MESSAGE_STORAGE, settings.SESSION_SERIALIZER, 'django.db.models.sql.compiler.SQLCompiler']
    for backend in settings.TEMPLATES:
        names += backend.get('OPTIONS', {}).get('context_processors', ())
    return [name.rpartition('.')[0] for name in names if type(name) is str]


def load_template_libraries() -> None:
    """Imports the tag libraries and Django's loaders. The constructors of other backends and loaders may be the program's code."""
    engines = import_module('django.template').engines
    for alias, backend in engines.templates.items():
        if backend['BACKEND'] == DJANGO_TEMPLATES:
            engines[alias].engine.template_context_processors
            if 'loaders' not in backend['OPTIONS']:
                engines[alias].engine.template_loaders

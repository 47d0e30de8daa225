"""Imports and compiles what Django loads in its first request. See the module preload for the rules."""
import contextlib
import os
import sys
from collections.abc import Iterator
from importlib import import_module
from types import FunctionType, ModuleType
from typing import Any

from .. import program
from . import django_templates

MAX_LANGUAGES = 12  # A longer list is probably Django's default, of which a site uses few.


def preload(used: list[str]) -> None:
    settings = import_module('django.conf').settings
    if not settings.configured or type(getattr(settings, 'ROOT_URLCONF', None)) is not str:
        return
    has_prefix = program.settings.get('strips_prefix') or os.environ.get('SCRIPT_NAME') or settings.FORCE_SCRIPT_NAME
    with record_prefix_use(used if has_prefix else []):
        import_module(settings.ROOT_URLCONF)  # An error would fail every request, so it fails the deploy.
        resolver = import_module('django.urls').get_resolver()
        if is_static(resolver):
            resolver.reverse_dict, resolver.pattern.regex  # This compiles the patterns.
        for name in lazy_modules(settings):
            with contextlib.suppress(Exception):  # The error belongs to the request that needs the module, if any does.
                import_module(name)
        for step in load_translations, django_templates.preload, compile_regular_expressions:
            with contextlib.suppress(Exception):
                step(settings)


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


def load_translations(settings: Any) -> None:
    """Reads the message catalogs and imports the formats of the site's languages, without activating any."""
    languages = [settings.LANGUAGE_CODE]
    if type(settings.LANGUAGES) in (list, tuple) and len(settings.LANGUAGES) <= MAX_LANGUAGES:
        languages += [language[0] for language in settings.LANGUAGES]
    for language in languages:
        if type(language) is str:
            import_module('django.utils.formats').get_format_modules(language)
            if settings.USE_I18N:
                import_module('django.utils.translation.trans_real').translation(language)


def compile_regular_expressions(_settings: Any) -> None:
    """Puts Django's lazy regular expressions into the cache of the module re. The lazy objects stay as they are."""
    lazy = import_module('django.utils.functional').SimpleLazyObject
    for name, module in list(sys.modules.items()):
        if name.startswith('django.') and type(module) is ModuleType:
            for value in list(vars(module).values()):
                setup = vars(value).get('_setupfunc') if type(value) is lazy else None
                if type(setup) is FunctionType and setup.__globals__['__name__'] == 'django.utils.regex_helper':
                    setup()

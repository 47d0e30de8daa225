"""Explains why an import has failed."""
import importlib.metadata
import sys

from .program import settings

CONTAINER = 'To keep the package, run the app natively with [container] in perigee.toml (docs/write/containers.md).'

# Packages that cannot work without their native code, by the name under which they are imported.
UNSUPPORTED = {
    'PIL': 'Pillow needs native code, which cannot run as WebAssembly.',
    'numpy': 'NumPy needs native code, which cannot run as WebAssembly. Neither can pandas or other packages that build on it.',
    'asyncpg': 'asyncpg needs native code, which cannot run as WebAssembly. Use psycopg 3, which also supports asyncio (docs/write/databases.md).',
    'psycopg2': 'psycopg2 needs native code, which cannot run as WebAssembly. Use psycopg 3, whose SQLAlchemy URLs start with '
                'postgresql+psycopg:// (docs/write/databases.md).',
}


def add_note(error: BaseException | None) -> None:
    """Also examines the causes of an exception, because many packages replace an ImportError with their own."""
    found, cause, seen = None, error, set()
    while cause and id(cause) not in seen:
        seen.add(id(cause))
        if isinstance(cause, ImportError) and not isinstance(cause, importlib.metadata.PackageNotFoundError):
            found = explain_native(cause) or found
        cause = cause.__cause__ or cause.__context__
    if not found and type(error) is ModuleNotFoundError and error.name:
        found = explain_absent(error.name)
    if error and found and found not in getattr(error, '__notes__', ()):
        error.add_note(found)


def explain_native(error: ImportError) -> str | None:
    name = error.name or ''
    package, native = name.partition('.')[0], settings.get('compiled', ())
    if not isinstance(error, ModuleNotFoundError):
        name += f'.{getattr(error, "name_from", "")}'
    if package in UNSUPPORTED and (name in native or name == package):
        return f'{UNSUPPORTED[package]} {CONTAINER}'
    return f'{name} is a native module, which cannot run as WebAssembly. Use a pure Python alternative (docs/reference/python-library.md). {CONTAINER}' if name in native else None


def explain_absent(name: str) -> str:
    """Never suggests a package to install: anyone can publish one under the name of a missing module."""
    for file, reason in (settings.get('omitted') or {}).items():
        if f'/{file}'.endswith(f'/{name.replace(".", "/")}.py'):
            return f'{file} was left out of the bundle: {reason}'
    if name.partition('.')[0] in sys.stdlib_module_names:
        return f'{name} is a part of the standard library that is not available in a function (docs/reference/python-library.md).'
    return (f'{name} is not in the bundle. If it is your own module, check .gitignore and .perigeeignore. If it belongs to a dependency, '
            'declare that dependency in requirements.txt or pyproject.toml. `perigee deploy --dry-run` lists the bundled files.')

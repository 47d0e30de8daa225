"""Lets the project's modules take precedence over those of the standard library, as the working directory does under CPython."""
import importlib.machinery
import os
import sys
from typing import Any

from . import host

# gunicorn and uvicorn load these before the app, so a project cannot replace them there either. This runtime needs them too.
SERVER_MODULES = frozenset('''
abc argparse ast asyncio base64 codecs collections concurrent contextlib contextvars copy dataclasses datetime email encodings enum errno
fnmatch functools genericpath glob hashlib hmac http importlib inspect io json keyword linecache locale logging opcode operator os pathlib pickle
pkgutil posixpath queue random re reprlib selectors shutil signal site socket ssl stat string struct subprocess tempfile textwrap threading
token tokenize traceback types typing urllib warnings weakref
'''.split())


class ProjectFinder:
    def __init__(self, folder: str, names: set[str]) -> None:
        self.folder, self.names = folder, names

    def find_spec(self, name: str, path: Any = None, target: object = None) -> importlib.machinery.ModuleSpec | None:
        if name.partition('.')[0] not in self.names:
            return None
        return importlib.machinery.PathFinder.find_spec(name, [self.folder] if path is None else path)


def install(folder: str) -> None:
    names = {entry.removesuffix('.py') for entry in os.listdir(folder)} & sys.stdlib_module_names - set(sys.builtin_module_names)
    names = {name for name in names if os.path.isfile(f'{folder}/{name}.py') or os.path.isfile(f'{folder}/{name}/__init__.py')}
    if hidden := sorted(names & SERVER_MODULES):
        host.warn(f"import {hidden[0]} loads the standard library's module and not the project's, because the server uses it: rename your module")
    if names := names - SERVER_MODULES:
        for name in [name for name in sys.modules if name.partition('.')[0] in names]:
            del sys.modules[name]
        sys.meta_path.insert(0, ProjectFinder(folder, names))

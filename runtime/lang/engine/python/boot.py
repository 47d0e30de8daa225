"""The part of the Python engine that is independent of any program: the interpreter and its compiled standard library.

componentize-py runs this file once, when build.sh builds the engine, and snapshots the result. The host later calls
perigee_initialize, which runs /app/runtime.py from the bundle. Everything that may change between releases is there.
"""
import importlib
import importlib.machinery
import importlib.util
import marshal
import os
import sys
import traceback
from types import ModuleType
from typing import Any

import componentize_py_types  # noqa: F401
from wit_world import exports
from wit_world.imports import error, host, monotonic_clock, outgoing_handler, poll, streams, types  # noqa: F401

EXCLUDED = {
    'idlelib', 'tkinter', 'turtledemo', 'ensurepip', 'venv', 'curses', 'test', 'pydoc_data',
    'site-packages', '__pycache__', 'config-3.14-wasm32-wasi',
}

# Most programs import these modules, so the engine has them loaded. asyncio is not among them, because it checks for
# ssl on import and the runtime provides ssl.
PRELOADED = '''
abc ast base64 binascii bisect calendar codecs collections.abc concurrent.futures contextlib contextvars copy csv dataclasses datetime
decimal difflib email.message email.parser email.policy email.utils enum errno fnmatch functools gettext glob gzip hashlib hmac html
html.parser http http.client http.cookiejar http.cookies importlib.metadata importlib.resources inspect io itertools json locale logging logging.config
logging.handlers mimetypes numbers operator pathlib pkgutil platform posixpath pprint queue random re secrets select shutil signal socket socketserver http.server
statistics string struct tempfile textwrap threading time token tokenize traceback types typing unicodedata urllib.error urllib.parse
urllib.request uuid warnings weakref xml.etree.ElementTree zipfile zipimport zlib zoneinfo
'''.split()

# The path under which the library was linked. The file itself does not exist at run time.
PYDANTIC_CORE = os.path.join(os.path.dirname(__file__), '_pydantic_core.cpython-314-wasm32-wasi.so')


def compile_library() -> dict[str, tuple[bool, bytes]]:
    """Returns, for each module of the standard library, whether it is a package and its code."""
    found = {}
    for root, folders, files in os.walk(sys.prefix):
        folders[:] = [f for f in folders if f not in EXCLUDED]
        for file in files:
            if not file.endswith('.py'):
                continue
            path = os.path.join(root, file)
            short = os.path.relpath(path, sys.prefix)
            name = short[:-3].replace('/', '.')
            try:
                with open(path, 'rb') as f:
                    code = compile(f.read(), '<python>/' + short, 'exec', dont_inherit=True)
            except SyntaxError:
                continue  # The file is a template.
            found[name.removesuffix('.__init__')] = name.endswith('.__init__'), marshal.dumps(code)
    return found


class Library:
    """Imports the standard library and the native module of pydantic-core."""
    modules = compile_library()

    @classmethod
    def find_spec(cls, name: str, path: object = None, target: object = None) -> importlib.machinery.ModuleSpec | None:
        if name == 'pydantic_core._pydantic_core':
            return importlib.machinery.ModuleSpec(name, importlib.machinery.ExtensionFileLoader(name, PYDANTIC_CORE), origin=PYDANTIC_CORE)
        if name in cls.modules:
            loader: Any = cls
            return importlib.util.spec_from_loader(name, loader, is_package=cls.modules[name][0], origin='<python>')
        return None

    @staticmethod
    def create_module(spec: object) -> None:
        return None

    @classmethod
    def exec_module(cls, module: ModuleType) -> None:
        code = marshal.loads(cls.modules[module.__name__][1])
        module.__file__ = code.co_filename
        exec(code, module.__dict__)


sys.meta_path.insert(2, Library)  # After the built-in and frozen modules, before sys.path.
sys.modules['_bz2'] = sys.modules['_lzma'] = importlib.import_module('_perigee_compression')
for name in PRELOADED:
    importlib.import_module(name)

runtime: dict[str, Any] = {'__name__': 'perigee_runtime', '__file__': '/app/runtime.py'}


class WitWorld:
    def perigee_initialize(self) -> None:
        try:
            with open(runtime['__file__'], 'rb') as f:
                exec(compile(f.read(), '<perigee>', 'exec'), runtime)
        except BaseException:
            traceback.print_exc()
            sys.stderr.flush()
            os._exit(1)


class IncomingHandler(exports.IncomingHandler):  # type: ignore[misc]
    def handle(self, request: object, response_out: object) -> None:
        runtime['handle'](request, response_out)

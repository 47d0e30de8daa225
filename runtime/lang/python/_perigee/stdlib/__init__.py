"""Makes the standard library, and the native modules of a few packages, behave as they do on Linux."""
import importlib
import importlib.machinery
import importlib.metadata
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any

from .. import hooks, host
from . import fork, kdf, posix, seeds, strftime, unix

# Native modules and the modules of this package that replace them. They are loaded on first use.
REPLACEMENTS = {
    '_ssl': '.tls',
    'argon2.low_level': '.argon2',
    'bcrypt._bcrypt': '.bcrypt',
    'cryptography.hazmat.bindings._rust': '.cryptography',
    'cryptography.hazmat.bindings.openssl.binding': '.cryptography.binding',
    'jiter.jiter': '.jiter',
    'psycopg.pq.pq_ctypes': '.libpq',
    'rpds.rpds': '.rpds',
}

starting = host.command is None  # the snapshot has not been taken yet
snapshot_hooks: list[Callable[[], None]] = []


class Replacements:
    """Imports the modules in REPLACEMENTS."""

    def find_spec(self: Any, name: str, path: object = None, target: object = None) -> importlib.machinery.ModuleSpec | None:
        return importlib.machinery.ModuleSpec(name, self) if name in REPLACEMENTS else None

    def create_module(self, spec: object) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = importlib.import_module(REPLACEMENTS[module.__name__], __name__)


def match_pydantic_core(package: ModuleType) -> None:
    """Lets the engine's pydantic-core serve earlier patch releases too. pydantic itself demands one exact version."""
    installed, linked = importlib.metadata.version('pydantic_core'), package.__version__
    series, _, patch = linked.rpartition('.')
    if installed not in (f'{series}.{earlier}' for earlier in range(int(patch) + 1)):
        raise ImportError(f'pydantic-core {installed} is installed, but this engine supports {series}.0 to {linked}: install a matching pydantic')
    vars(package)['__version__'] = installed


def install() -> None:
    """Runs before the program is imported."""
    fork.install()
    seeds.install()
    strftime.install()
    posix.install()
    sys.meta_path.append(unix.Placeholders())
    hooks.on_import('sqlite3.dbapi2', '_perigee.stdlib.sqlite:patch')
    kdf.install()
    sys.meta_path.insert(0, Replacements())
    hooks.on_import('pydantic_core', match_pydantic_core)
    hooks.around_import('psycopg.pq.misc', '_perigee.stdlib.psycopg:placeholder_ctypes')
    hooks.on_import('psycopg_pool.pool', '_perigee.stdlib.psycopg:patch_pool')
    # argon2-cffi restricts its parameters under WebAssembly, but here the host computes the hash.
    hooks.on_import('argon2._utils', lambda module: setattr(module, '_is_wasm', lambda: False))


def after_import() -> None:
    """Runs when the program's top-level code has ended."""
    seeds.report_shared_values()


def before_warm_up() -> None:
    """Runs before the program's handler gets a warm-up request."""
    host.call('sql.warmUp')


def before_snapshot() -> None:
    global starting
    fork.before_snapshot()
    for hook in snapshot_hooks:
        hook()
    starting = False
    seeds.before_snapshot()


def before_request() -> None:
    """Runs before the first request of an instance. The generators come first, because fork hooks draw from them."""
    seeds.before_request()
    fork.before_request()

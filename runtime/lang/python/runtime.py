"""The engine runs this file once, before the first request, and then calls handle for each request.

It installs the module loader and starts the package _perigee. The bundle has this layout:

    /app/program.json   the entry point and settings
    /app/source         the project and its packages
    /app/runtime        the packages _perigee and perigee
    /app/compiled       bytecode for some of those files
"""
import contextlib
import importlib.machinery
import marshal
import sys
from types import CodeType
from typing import cast


class Loader(importlib.machinery.SourceFileLoader):
    """Prefers bytecode from the bundle. File names in tracebacks are relative to the project."""

    def get_code(self, fullname: str) -> CodeType:
        name = self.path.removeprefix('/app/source/').replace('/app/runtime/', '<perigee>/')
        with contextlib.suppress(OSError), open(f'/app/compiled/{name.replace("<perigee>", ".perigee")}c', 'rb') as f:
            return cast(CodeType, marshal.loads(f.read()))
        return compile(self.get_data(self.path), name, 'exec', dont_inherit=True)


sys.path[:] = ['/app/runtime']
sys.path_hooks.insert(0, importlib.machinery.FileFinder.path_hook((Loader, ['.py'])))
sys.path_importer_cache.clear()
sys.dont_write_bytecode = True
handle = importlib.import_module('_perigee.server').start()

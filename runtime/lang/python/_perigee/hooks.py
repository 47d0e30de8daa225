"""Patches modules when they are imported, so that a program pays only for the libraries that it uses."""
import contextlib
import pkgutil
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, cast

Patch = Callable[[Any], object] | str
patches: dict[str, list[Patch]] = {}
surroundings: dict[str, str] = {}


def on_import(name: str, patch: Patch) -> None:
    """Calls patch with a module once it is loaded. A patch of the form "module:function" is itself imported only then."""
    patches.setdefault(name, []).append(patch)
    if module := sys.modules.get(name):
        apply(patch, module)


def around_import(name: str, manager: str) -> None:
    """Loads a module inside the context manager that the function "module:function" returns."""
    patches.setdefault(name, [])
    surroundings[name] = manager


def apply(patch: Patch, module: ModuleType) -> None:
    (pkgutil.resolve_name(patch) if isinstance(patch, str) else patch)(module)


def replace(target: object, **attributes: object) -> None:
    """Sets attributes of a module or a class."""
    for name, value in attributes.items():
        setattr(target, name, value)


class PatchingLoader:
    def __init__(self, loader: Any) -> None:
        self.loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self.loader, name)

    def exec_module(self, module: Any) -> None:
        name = module.__spec__.name
        module.__loader__ = module.__spec__.loader = self.loader
        with pkgutil.resolve_name(surroundings[name])() if name in surroundings else contextlib.nullcontext():
            self.loader.exec_module(module)
        for patch in tuple(patches[name]):
            apply(patch, module)


class PatchingFinder:
    def find_spec(self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in patches:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1:]:
            if spec := finder.find_spec(name, path, target):
                if spec.loader:
                    spec.loader = cast(Any, PatchingLoader(spec.loader))
                return spec
        return None


sys.meta_path.insert(0, PatchingFinder())

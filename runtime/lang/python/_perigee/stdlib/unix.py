"""Placeholders for the Unix modules that WASI lacks, for packages that import one and only need it in some features.

Much code probes for these modules and has a fallback, which needs the ImportError. An import therefore gets a placeholder
only if no caller could catch that error, and the placeholder never stays in sys.modules, where a later probe would find it.
"""
import dis
import sys
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec
from types import FrameType, ModuleType
from typing import Any, NoReturn

# The functions and constants that packages refer to while they are imported. The values are those of Linux.
FUNCTIONS = {
    'fcntl': 'fcntl flock ioctl lockf',
    'grp': 'getgrall getgrgid getgrnam',
    'pwd': 'getpwall getpwnam getpwuid',
    'resource': 'getpagesize getrlimit getrusage setrlimit',
    'termios': 'tcdrain tcflush tcgetattr tcsetattr',
}
CONSTANTS = {
    'fcntl': dict(LOCK_SH=1, LOCK_EX=2, LOCK_NB=4, LOCK_UN=8, F_GETFD=1, F_SETFD=2, F_GETFL=3, F_SETFL=4, FD_CLOEXEC=1),
    'resource': dict(RUSAGE_SELF=0, RUSAGE_CHILDREN=-1, RLIMIT_NOFILE=7, RLIMIT_AS=9, RLIM_INFINITY=-1),
    'termios': dict(TCSANOW=0, TCSADRAIN=1, TCSAFLUSH=2),
}

# These packages work without the modules, so code that probes for the package itself should find it. mcp needs fcntl only for stdio.
WORKING_PACKAGES = {'mcp'}


class Placeholders:
    """The last of the finders, so that a project's own module takes precedence."""

    def find_spec(self: Any, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return UncachedSpec(name, self) if name in FUNCTIONS and not is_probe(sys._getframe(1)) else None

    def create_module(self, spec: object) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        vars(module).update(CONSTANTS.get(name, {}))
        vars(module).update({function: unavailable(f'{name}.{function}') for function in FUNCTIONS[name].split()})


class UncachedSpec(ModuleSpec):
    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        # importlib needs the module in sys.modules until it clears this flag, which is the last step of an import.
        if name == '_initializing' and not value:
            sys.modules.pop(self.name, None)


def unavailable(name: str) -> Callable[..., NoReturn]:
    def call(*args: object, **options: object) -> NoReturn:
        # Not an OSError, which callers would take for a lock that is held.
        raise NotImplementedError(f'{name} is not supported in a function: run the app natively with [container] in perigee.toml (docs/write/containers.md)')
    return call


def is_probe(finder: FrameType) -> bool:
    """Reports whether the code that is importing a module may be prepared for its absence."""
    frames = [frame for frame in stack(finder) if not frame.f_code.co_filename.startswith('<frozen importlib._bootstrap')]
    importer = package_of(frames[0])
    if importer in sys.stdlib_module_names:  # This includes importlib.util.find_spec.
        return True

    if importer in WORKING_PACKAGES:
        frames = [frame for frame in frames if package_of(frame) == importer]
    return any(may_catch(frame) for frame in frames if package_of(frame) != '_perigee')


def stack(frame: FrameType | None) -> Iterator[FrameType]:
    """Ends before the server, whose handlers and whose callers only report an error."""
    while frame and frame.f_globals.get('__name__') != '_perigee.server':
        yield frame
        frame = frame.f_back


def package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get('__name__')).partition('.')[0]


def may_catch(frame: FrameType) -> bool:
    """Reports whether a frame is inside a try or with statement."""
    bytecode: Any = dis.Bytecode(frame.f_code)
    return any(entry.start <= frame.f_lasti < entry.end for entry in bytecode.exception_entries)

"""Runs a one-off command as the python program would. The host's side is enginecommand.go."""
import atexit
import builtins
import importlib.metadata
import os
import re
import runpy
import sys
from types import ModuleType
from typing import Any, NoReturn

from . import entry, host, scheduler
from .exchange import flush_logs, log_exception
from .program import settings

NOT_FOUND = 127  # as in a shell
USAGE = 'use a Python file, python -m MODULE, python -c CODE, or the script of a bundled package'


def run(args: list[str]) -> NoReturn:
    vars(os)['_exit'] = exit_now
    for stream in sys.stdout, sys.stderr:
        stream.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    entry.extend_path()
    try:
        dispatch(args)
        status = 0
    except SystemExit as e:
        status = status_of(e.code)
    except BaseException:
        log_exception()
        status = 1
    scheduler.responded = True
    scheduler.pending[:] = [job for job in scheduler.pending if not job.thread.daemon]
    scheduler.drain()
    atexit._run_exitfuncs()
    flush_logs()
    exit_now(status)


def exit_now(status: int) -> NoReturn:
    host.call('command.exit', status & 0xff)
    raise AssertionError('unreachable')


def status_of(code: object) -> int:
    if code is None or isinstance(code, int):
        return code or 0
    print(code, file=sys.stderr)
    return 1


def dispatch(args: list[str]) -> None:
    if args[:2] in (['uv', 'run'], ['poetry', 'run'], ['pipenv', 'run']) and args[2:]:
        args = args[2:]
    if not re.fullmatch(r'python(3(\.\d+)?)?', args[0]):
        run_file(args) if args[0].endswith('.py') or '/' in args[0] else run_script(args)
        return
    args = args[1:]
    while args[:1] in (['-u'], ['-B']):  # Output is not held back, and no bytecode is written.
        args = args[1:]
    match args:
        case ['-m', module, *rest]:
            sys.argv[:] = ['-m', *rest]
            sys.modules['__main__'] = ModuleType('__main__')
            vars(runpy)['_run_module_as_main'](module)
        case ['-c', code, *rest]:
            sys.argv[:] = ['-c', *rest]
            run_main(code, '<string>')
        case [file, *_] if not file.startswith('-'):
            run_file(args)
        case _:
            fail(f'{" ".join(["python", *args[:1]])} is not supported: {USAGE}', 2)


def run_file(args: list[str]) -> None:
    path = os.path.abspath(args[0])
    if not os.path.isfile(path):
        reason = (settings.get('omitted') or {}).get(os.path.relpath(path))
        fail(f'{args[0]} is not in the bundle: {reason or "`perigee deploy --dry-run` lists the bundled files"}', NOT_FOUND)
    with open(path, 'rb') as f:
        source = f.read()
    if source.startswith(b'#!') and b'python' not in source.partition(b'\n')[0] or path.endswith('.sh'):
        fail(f'{args[0]} is not a Python file, and a function has no shell: {USAGE}', NOT_FOUND)
    sys.argv[:] = args
    sys.path.insert(0, os.path.dirname(path))
    run_main(source, os.path.relpath(path), __file__=path)


def run_main(source: str | bytes, name: str, **attributes: Any) -> None:
    module = sys.modules['__main__'] = ModuleType('__main__')
    vars(module).update(attributes, __builtins__=builtins)
    exec(compile(source, name, 'exec', dont_inherit=True), vars(module))


def run_script(args: list[str]) -> None:
    """Does the work of the wrapper that an installer generates for a console script."""
    scripts = importlib.metadata.entry_points(group='console_scripts')
    if args[0] not in scripts.names:
        fail(f'{args[0]}: command not found: {USAGE} ({", ".join(sorted(scripts.names)) or "there are none"})', NOT_FOUND)
    sys.argv[:] = args
    sys.modules['__main__'] = ModuleType('__main__')
    sys.exit(scripts[args[0]].load()())


def fail(message: str, status: int) -> NoReturn:
    print(message, file=sys.stderr)
    sys.exit(status)

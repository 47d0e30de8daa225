"""Serves requests with a Flask app of the runtime's own. See the module preload for the rules.

Flask fills caches on first use, and the interpreter specializes bytecode that has run several times. The program's app
gets no request, and the rehearsal is left out if the program has changed Flask or listens to the signals of all apps.
"""
import operator
import sys
from importlib import import_module
from types import ModuleType
from typing import Any

from .. import wsgi
from ..exchange import Exchange

ROUNDS = 8
PACKAGES = 'flask', 'werkzeug', 'blinker', 'json'
CACHES = '__annotations_cache__', '__slotnames__'  # The interpreter adds these to a class.

# The namespaces of the libraries' modules and classes, with their contents right after the import.
originals: dict[int, tuple[Any, list[object]]] = {}


def contents(owner: Any) -> list[object]:
    return [value for name, value in vars(owner).items() if type(value) is not ModuleType and name not in CACHES]


def record(package: ModuleType) -> None:
    """Runs when one of the packages has been imported, before the program can change it."""
    for name, module in list(sys.modules.items()):
        if name.partition('.')[0] not in PACKAGES or type(module) is not ModuleType:
            continue
        if module is package or not getattr(module.__spec__, '_initializing', False):  # Flask imports the others midway.
            classes = [value for value in vars(module).values() if issubclass(type(value), type) and value.__module__ == name]
            for owner in module, *classes:
                originals.setdefault(id(owner), (owner, contents(owner)))


def is_unchanged() -> bool:
    return all(len(now := contents(owner)) == len(before) and all(map(operator.is_, now, before)) for owner, before in originals.values())


def rehearse() -> None:
    if not is_unchanged():
        return
    flask, signal = import_module('flask'), import_module('blinker').NamedSignal
    app = flask.Flask(__name__, static_folder=None, root_path='/', instance_path='/')
    if any(value.has_receivers_for(app) for value in vars(flask.signals).values() if type(value) is signal):
        return
    app.add_url_rule('/json', 'json', lambda: [{'id': i, 'name': flask.request.args.get('name', '')} for i in range(2)])
    app.add_url_rule('/text/<int:n>', 'text', lambda n: f'{n} {flask.request.headers.get("Host")}')
    handler = wsgi.adapt(app)
    for _ in range(ROUNDS):
        for target in '/json', '/text/1':
            handler(Exchange(target=target))

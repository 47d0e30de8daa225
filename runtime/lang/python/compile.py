"""Compiles source files to bytecode for this engine. Files with syntax errors are left out of the response."""
import base64
import marshal

from perigee import Request


def handler(request: Request) -> dict[str, str]:
    compiled = {}
    for name, text in request.json().items():
        try:
            code = compile(base64.b64decode(text), name, 'exec', dont_inherit=True)
        except (SyntaxError, ValueError):
            continue
        compiled[name] = base64.b64encode(marshal.dumps(code)).decode()
    return compiled

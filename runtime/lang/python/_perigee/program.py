"""The settings that the bundler wrote to program.json (source.PythonProgram in Go)."""
import json
from typing import Any

ROOT = '/app/source'

with open('/app/program.json') as file:
    settings: dict[str, Any] = json.load(file)

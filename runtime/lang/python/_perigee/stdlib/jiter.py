"""The native module of jiter, the JSON parser of the packages openai and anthropic. pydantic-core contains the same parser."""
import importlib.util
import sys
from typing import Any

__all__ = ['cache_clear', 'cache_usage', 'from_json']


def load_parser() -> Any:
    if importlib.util.find_spec('pydantic_core'):
        return importlib.import_module('pydantic_core')

    # The engine has the native module even if the project lacks its package, as one with pydantic 1 does.
    spec: Any = next(filter(None, (finder.find_spec('pydantic_core._pydantic_core', []) for finder in sys.meta_path)))
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    return module


parser = load_parser()


def from_json(
    json_data: bytes, /, *, allow_inf_nan: bool = True, cache_mode: bool | str = 'all', partial_mode: bool | str = False,
    catch_duplicate_keys: bool = False, float_mode: str = 'float',
) -> Any:
    """Caches no strings in any cache_mode, which changes no result."""
    if not isinstance(json_data, bytes):
        raise TypeError(f'json_data must be bytes, not {type(json_data).__name__}')
    if catch_duplicate_keys or float_mode != 'float':
        raise NotImplementedError("jiter's catch_duplicate_keys and float_mode are not supported: use json.loads with object_pairs_hook or parse_float")

    return parser.from_json(json_data, allow_inf_nan=allow_inf_nan, cache_strings=False, allow_partial=partial_mode)


def cache_clear() -> None:
    """The cache is always empty."""


def cache_usage() -> int:
    return 0

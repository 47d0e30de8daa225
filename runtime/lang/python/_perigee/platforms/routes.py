"""The ASP.NET route templates that Azure Functions uses, such as products/{category:alpha}/{id:int?}."""
import math
import re
from collections.abc import Callable
from urllib.parse import unquote

PARAMETER = re.compile(r'(/?)\{(\**)(\w+)((?::\w+(?:\(.*?\))?)*)(?:=([^}]*)|(\?))?\}')
CONSTRAINT = re.compile(r':(\w+)(?:\((.*?)\)(?=:|$))?')
INTEGER = r'[-+]?[0-9]{1,19}'
PATTERNS = {
    'alpha': '[a-z]+', 'bool': 'true|false', 'required': '.+', 'guid': r'[0-9a-f]{8}(-?[0-9a-f]{4}){4}[0-9a-f]{8}',
    **dict.fromkeys(['decimal', 'double', 'float'], r'[-+]?[0-9]*\.?[0-9]+(e[-+]?[0-9]+)?'),
}
INTEGER_BITS = {'int': 31, 'long': 63}


def constraint(name: str, argument: str) -> Callable[[str], object]:
    if name in PATTERNS:
        return re.compile(PATTERNS[name], re.IGNORECASE).fullmatch
    if name == 'regex':
        return re.compile(re.sub(r'([{}])\1', r'\1', argument), re.IGNORECASE).search
    if name in INTEGER_BITS:
        return constraint('range', f'{-2 ** INTEGER_BITS[name]},{2 ** INTEGER_BITS[name] - 1}')
    if name not in ('min', 'max', 'range', 'minlength', 'maxlength', 'length'):
        raise ValueError(f'the route constraint {name!r} is not supported: remove it and check the value in the function')
    bounds = [int(bound) for bound in argument.split(',')]
    low, high = -math.inf if name.startswith('max') else bounds[0], math.inf if name.startswith('min') else bounds[-1]
    if name.endswith('length'):
        return lambda value: low <= len(value) <= high
    return lambda value: re.fullmatch(INTEGER, value) and low <= int(value) <= high


class Template:
    def __init__(self, text: str) -> None:
        text = ''.join('/' + segment for segment in text.split('/') if segment)
        # Literal segments take precedence over constrained parameters, other parameters and wildcards, in that order.
        self.rank = [3 if '{*' in segment else 0 if '{' not in segment else 1 if ':' in segment else 2 for segment in text.split('/')]
        self.defaults: dict[str, str] = {}
        self.checks: list[tuple[str, Callable[[str], object]]] = []
        pattern, end = '', 0
        for found in PARAMETER.finditer(text):
            slash, wildcard, name, constraints, default, optional = found.groups()
            pattern += re.escape(text[end:found.start()]) + f'(?:{slash}(?P<{name}>{"." if wildcard else "[^/]"}+))'
            pattern += '?' if wildcard or optional or default else ''
            end = found.end()
            self.checks += [(name, constraint(kind.lower(), argument)) for kind, argument in CONSTRAINT.findall(constraints)]
            if default:
                self.defaults[name] = default
        self.pattern = re.compile(pattern + re.escape(text[end:]) + '/?', re.IGNORECASE)

    def match(self, path: str) -> dict[str, str] | None:
        """Returns the route's parameters. As in ASP.NET, an encoded slash stays encoded."""
        if not (found := self.pattern.fullmatch(unquote(re.sub('%(2[fF])', r'%25\1', path)))):
            return None
        values = self.defaults | {name: value for name, value in found.groupdict().items() if value}
        return values if all(check(values[name]) for name, check in self.checks if name in values) else None

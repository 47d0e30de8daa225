"""Matches requests against the rules of vercel.json and the paths of functions, as js/platform/vercel-rules.ts does."""
import re
from typing import Any
from urllib.parse import parse_qsl, unquote

from ..exchange import Exchange

Captures = dict[str, str]  # by group name and by group number

PARAMETER = re.compile(r'(/?)(?::(\w+)|(?=\())')
PLACEHOLDER = re.compile(r':([A-Za-z_]\w*)[*+]?|\$(\d+|\w+)')


class Rule:
    def __init__(self, keys: dict[str, Any]) -> None:
        self.keys = keys
        if 'source' in keys:
            self.pattern = compile_expression(source_to_expression(keys['source']))
        else:
            self.pattern = compile_expression('(?i)' + keys.get('src', ''))
        self.has = [Condition(c) for c in keys.get('has', ())]
        self.missing = [Condition(c) for c in keys.get('missing', ())]

    def match(self, exchange: Exchange, path: str, query: str) -> Captures | None:
        found = self.pattern.fullmatch(path)
        if not found or exchange.method not in self.keys.get('methods', [exchange.method]):
            return None
        if any(condition.match(exchange, query) for condition in self.missing):
            return None

        captures = {str(i): text for i, text in enumerate([path, *found.groups('')])} | found.groupdict('')
        for condition in self.has:
            if not (value := condition.match(exchange, query)):
                return None
            captures |= value.groupdict('')
        return captures


class Condition:
    def __init__(self, keys: dict[str, Any]) -> None:
        self.kind, self.key, value = keys['type'], keys.get('key', ''), keys.get('value', '.*')
        if not isinstance(value, str):
            raise TypeError(f'vercel.json: the condition {keys} must have a string as its value')
        self.pattern = compile_expression(value)

    def match(self, exchange: Exchange, query: str) -> re.Match[str] | None:
        if self.kind == 'host':
            values = [exchange.server[0]]
        elif self.kind == 'query':
            values = [value for name, value in parse_qsl(query, keep_blank_values=True) if name == self.key]
        elif self.kind == 'cookie':
            cookies = (pair.strip().partition('=') for pair in exchange.header('cookie').split(';'))
            values = [unquote(value.strip('"')) for name, _, value in cookies if name == self.key]
        else:
            values = [value for name, value in exchange.headers_with_host() if name == self.key.lower()]
        return self.pattern.fullmatch(values[0]) if values else None


def compile_expression(expression: str) -> re.Pattern[str]:
    """Compiles a regular expression with JavaScript's syntax for named groups."""
    try:
        return re.compile(re.sub(r'\(\?<(?=\w)', '(?P<', expression))
    except re.error as e:
        raise ValueError(f'vercel.json: invalid pattern {expression}: {e}') from None


def source_to_expression(source: str) -> str:
    """Converts a pattern such as /blog/:slug([a-z]+)/:rest* to a regular expression."""
    expression, rest = '', source
    while rest:
        if not (parameter := PARAMETER.match(rest)):
            if rest[0] in '{*':
                raise ValueError(f'vercel.json: the pattern {source} is not supported: use :name, :name* or (expression)')
            rest = rest.removeprefix('\\')
            expression, rest = expression + re.escape(rest[:1]), rest[1:]
            continue

        slash, name = parameter.groups()
        group = leading_group(rest[parameter.end():])
        rest = rest[parameter.end() + len(group):]
        modifier = rest[0] if rest.startswith(('?', '*', '+')) else ''
        rest = rest.removeprefix(modifier)

        one = f'(?:{group[1:]}' if group else '[^/]+?'
        body = f'{one}(?:{slash}{one})*' if modifier in ('*', '+') else one
        label = f'?P<{name}>' if name else ''
        expression += f'(?:{slash}({label}{body}))' + ('?' if modifier in ('*', '?') else '')
    return expression


def leading_group(text: str) -> str:
    """Returns the balanced parentheses at the start of a text, or ''."""
    if not text.startswith('('):
        return ''

    depth = 0
    for token in re.finditer(r'\\.|[()]', text):
        depth += {'(': 1, ')': -1}.get(token[0], 0)
        if not depth:
            return text[:token.end()]
    raise ValueError(f'vercel.json: unbalanced parentheses in the pattern {text}')


def substitute(template: str, captures: Captures) -> str:
    """Replaces :name, $name and $1. A capture must not turn a path into //host."""
    text = PLACEHOLDER.sub(lambda m: captures.get(m[1] or m[2], m[0]), template)
    return '/' + text.lstrip('/\\') if template.startswith('/') else text


class FilePath:
    """The URLs of a function file such as api/users/[id].py."""

    def __init__(self, file: str) -> None:
        self.names: list[str] = []
        self.rank: list[int] = []  # Literal segments win over [name] and then [...name].

        stem = ('/' + file).removesuffix('.py')
        expression = ''
        for segment in stem.removesuffix('/index').split('/')[1:]:
            if parameter := re.fullmatch(r'\[(\[?)(\.\.\.)?([^\]]+)\]\]?', segment):
                optional, catch_all, name = parameter.groups()
                expression += ('(?:/(.+?))' if catch_all else '(?:/([^/]+?))') + ('?' if optional else '')
                self.names.append(name)
                self.rank.append(2 if catch_all else 1)
            else:
                expression += '/' + re.escape(segment)
                self.rank.append(0)

        if stem.endswith('/index'):
            expression += r'(?:/index(?:\.py)?)?'
        elif not stem.endswith(']'):
            expression += r'(?:\.py)?'
        self.pattern = re.compile(expression + '/?')

    def match(self, path: str) -> Captures | None:
        found = self.pattern.fullmatch(path)
        return dict(zip(self.names, found.groups(''))) if found else None

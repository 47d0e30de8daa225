"""Adds glibc's extensions to time.strftime, which datetime calls too. The engine's C library returns '' for them."""
import calendar
import re
import time
from typing import Any

original = time.strftime
DIRECTIVE = re.compile(r'%([-_0^#]*)(\d*)[EO]?(.?)', re.DOTALL)
NUMBERS = 'CdegGHIjmMSuUVwWyY'
TEXTS = 'aAbBcDFhnprRtTxXzZ%'
EXTENSION = re.compile(f'%(?![{NUMBERS}{TEXTS}])')
SPACE_PADDED = {'e': '%d', 'k': '%H', 'l': '%I'}


def strftime(format: str, moment: Any = None, /) -> str:
    if moment is None:
        moment = time.localtime()
    if not EXTENSION.search(format):
        return original(format, moment)
    return DIRECTIVE.sub(lambda directive: expand(directive, moment), format)


def expand(directive: re.Match[str], moment: Any) -> str:
    flags, digits, letter = directive.groups()
    width, padding = int(digits or 0), re.sub('[#^]', '', flags)[-1:]
    if not letter or letter not in NUMBERS + TEXTS + 'klPs':
        return directive[0]
    if letter in NUMBERS + 'kl':
        text = original(SPACE_PADDED.get(letter, '%' + letter), moment)
        padding = padding or ('_' if letter in SPACE_PADDED else '0')
        width = width if padding == '-' else max(width, len(text))
        text = str(int(text))
    elif letter == 's':
        text = str(calendar.timegm(moment))  # Local time is UTC.
    elif letter == 'P' or '#' in flags and letter in 'pZ':
        text = original('%Z' if letter == 'Z' else '%p', moment).lower()
    else:
        text = original('%' + letter, moment)
        if '^' in flags or '#' in flags and letter in 'aAbBh':
            text = text.upper()
    return text.rjust(width, '0' if padding == '0' else ' ')


def install() -> None:
    setattr(time, 'strftime', strftime)

"""Connection strings, in libpq's keyword form and as URIs."""
import getpass
import os
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import unquote

from psycopg.errors import OperationalError
from psycopg.pq.misc import ConninfoOption

Options = dict[str, str]

# Each option of libpq, with its environment variable and its default.
OPTIONS: dict[str, tuple[str | None, str | None]] = {
    'service': ('PGSERVICE', None), 'user': ('PGUSER', None), 'password': ('PGPASSWORD', None), 'passfile': ('PGPASSFILE', None),
    'channel_binding': ('PGCHANNELBINDING', 'prefer'), 'connect_timeout': ('PGCONNECT_TIMEOUT', None), 'dbname': ('PGDATABASE', None),
    'host': ('PGHOST', None), 'hostaddr': ('PGHOSTADDR', None), 'port': ('PGPORT', '5432'), 'client_encoding': ('PGCLIENTENCODING', None),
    'options': ('PGOPTIONS', ''), 'application_name': ('PGAPPNAME', None), 'fallback_application_name': (None, None),
    # The node owns the TCP connection, so these have no effect.
    **dict.fromkeys(['keepalives', 'keepalives_idle', 'keepalives_interval', 'keepalives_count', 'tcp_user_timeout'], (None, None)),
    'sslmode': ('PGSSLMODE', 'prefer'), 'sslnegotiation': ('PGSSLNEGOTIATION', 'postgres'), 'sslcompression': ('PGSSLCOMPRESSION', '0'),
    'sslcert': ('PGSSLCERT', None), 'sslkey': ('PGSSLKEY', None), 'sslcertmode': ('PGSSLCERTMODE', None), 'sslpassword': (None, None),
    'sslrootcert': ('PGSSLROOTCERT', None), 'sslcrl': ('PGSSLCRL', None), 'sslcrldir': ('PGSSLCRLDIR', None), 'sslsni': ('PGSSLSNI', '1'),
    'requirepeer': ('PGREQUIREPEER', None), 'require_auth': ('PGREQUIREAUTH', None),
    'ssl_min_protocol_version': ('PGSSLMINPROTOCOLVERSION', 'TLSv1.2'), 'ssl_max_protocol_version': ('PGSSLMAXPROTOCOLVERSION', None),
    'gssencmode': ('PGGSSENCMODE', 'disable'), 'krbsrvname': ('PGKRBSRVNAME', None), 'gsslib': ('PGGSSLIB', None),
    'gssdelegation': ('PGGSSDELEGATION', '0'), 'replication': (None, None), 'target_session_attrs': ('PGTARGETSESSIONATTRS', 'any'),
    'load_balance_hosts': ('PGLOADBALANCEHOSTS', 'disable'),
}
TLS_VERSIONS = 'TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'
CHOICES = {
    'sslmode': ('disable', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full'), 'sslnegotiation': ('postgres', 'direct'),
    'sslcertmode': ('disable', 'allow', 'require'), 'channel_binding': ('disable', 'prefer', 'require'),
    'gssencmode': ('disable', 'prefer', 'require'), 'load_balance_hosts': ('disable', 'random'),
    'target_session_attrs': ('any', 'read-write', 'read-only', 'primary', 'standby', 'prefer-standby'),
    'ssl_min_protocol_version': TLS_VERSIONS, 'ssl_max_protocol_version': TLS_VERSIONS,
}
UNSUPPORTED = {'service': None, 'sslcrl': None, 'sslcrldir': None, 'gssencmode': 'require', 'sslcertmode': 'require'}  # None = any value

PAIR = re.compile(r"""\s*([^=\s]*)\s*(?:(=)\s*(?:'((?:\\.|[^'\\])*)('?)|((?:\\.|[^\s\\])*)\\?))?\s*""", re.DOTALL | re.ASCII)
URI = re.compile(r'postgres(?:ql)?://(?:([^:@/]*)(?::([^@/]*))?@)?([^/?]*)(?:/([^?]*))?(?:\?(.*))?', re.DOTALL)
HOST = re.compile(r'(?:\[([^]]+)\]|([^:[]*))(?::(.*))?')


def encode(text: str) -> bytes:
    return text.encode(errors='surrogateescape')


def parse(conninfo: bytes) -> Options:
    if not isinstance(conninfo, bytes):
        raise TypeError(f'bytes expected, got {type(conninfo)} instead')
    text = conninfo.decode(errors='surrogateescape')
    options = {}
    for name, value in uri_pairs(uri) if (uri := URI.fullmatch(text)) else keyword_pairs(text):
        if name == 'requiressl':
            name, value = 'sslmode', 'require' if value.startswith('1') else 'prefer'
        if name not in OPTIONS:
            raise OperationalError(f'invalid connection option "{encode(name).decode(errors="replace")}"')
        options[name] = value
    return options


def keyword_pairs(text: str) -> Iterator[tuple[str, str]]:
    for name, equals, quoted, closed, plain in (m.groups() for m in PAIR.finditer(text) if m[0].strip()):
        if not equals:
            raise OperationalError(f'missing "=" after "{encode(name).decode(errors="replace")}" in connection info string')
        if quoted is not None and not closed:
            raise OperationalError('unterminated quoted string in connection info string')
        yield name, re.sub(r'\\(.)', r'\1', plain if quoted is None else quoted, flags=re.DOTALL)


def uri_pairs(uri: re.Match[str]) -> Iterator[tuple[str, str]]:
    user, password, authority, dbname, query = uri.groups('')
    hosts, ports = [], []
    for part in authority.split(','):
        if not (host := HOST.fullmatch(part)):
            raise OperationalError(f'invalid host "{part}" in URI')
        hosts.append(host[1] or host[2])
        ports.append(host[3] or '')
    parts = {'user': user, 'password': password, 'host': ','.join(hosts), 'port': ','.join(ports), 'dbname': dbname}
    yield from ((name, percent_decode(value)) for name, value in parts.items() if value)
    for parameter in filter(None, query.split('&')):
        name, *values = parameter.split('=')
        if len(values) != 1:
            raise OperationalError(f'{"extra" if values else "missing"} key/value separator "=" in URI query parameter: "{name}"')
        yield ('sslmode', 'require') if parameter == 'ssl=true' else (percent_decode(name), percent_decode(values[0]))


def percent_decode(text: str) -> str:
    if re.search('%(?![0-9a-fA-F]{2})|%00', text):
        raise OperationalError('invalid percent-encoded token in URI')  # The token may be a password.
    return unquote(text, errors='surrogateescape')


def with_defaults(given: Options) -> Options:
    options = {name: os.environ[variable] for name, (variable, _) in OPTIONS.items() if variable and variable in os.environ} | given
    if options.get('sslrootcert') == 'system':
        options.setdefault('sslmode', 'verify-full')
    if os.environ.get('PGREQUIRESSL', '').startswith('1'):
        options.setdefault('sslmode', 'require')
    options['user'] = options.get('user') or getpass.getuser()
    return {name: default for name, (_, default) in OPTIONS.items() if default is not None} | options


def check(options: Options) -> None:
    for name, choices in CHOICES.items():
        if options.get(name, choices[0]) not in choices and (options[name] or choices is not TLS_VERSIONS):
            raise OperationalError(f'invalid {name} value: "{options[name]}"')
    for name, value in UNSUPPORTED.items():
        if options.get(name) and value in (None, options[name]):
            raise OperationalError(f'{name}={options[name]} is not supported in a function: remove the option (docs/reference/python-library.md)')
    mode = options['sslmode']
    if options.get('sslrootcert') == 'system' and mode != 'verify-full':
        raise OperationalError(f'weak sslmode "{mode}" may not be used with sslrootcert=system (use "verify-full")')
    if options['sslnegotiation'] == 'direct' and mode in ('disable', 'allow', 'prefer'):
        raise OperationalError(f'weak sslmode "{mode}" may not be used with sslnegotiation=direct (use "require", "verify-ca", or "verify-full")')


def split_hosts(options: Options) -> list[Options]:
    """Returns the options for each host of a list."""
    hosts, addresses, ports = (options[name].split(',') if options.get(name) else [] for name in ('host', 'hostaddr', 'port'))
    count = max(len(hosts), len(addresses), 1)
    if hosts and addresses and len(hosts) != len(addresses):
        raise OperationalError(f'could not match {len(hosts)} host names to {len(addresses)} hostaddr values')
    if 1 < len(ports) != count:
        raise OperationalError(f'could not match {len(ports)} port numbers to {count} hosts')
    return [options | {'host': host, 'hostaddr': address, 'port': port or '5432'}
            for host, address, port in zip(hosts or [''] * count, addresses or [''] * count, (ports or ['']) * count)]


def find_password(options: Options) -> str:
    """Returns the option password, or else the first match in the password file."""
    path = options.get('passfile') or os.path.expanduser('~/.pgpass')
    if options.get('password') or not os.path.isfile(path):
        return options.get('password', '')
    wanted = options['host'] or options['hostaddr'], options['port'], options['dbname'], options['user']
    with open(path, errors='surrogateescape') as file:
        for line in file:
            fields = re.findall(r'((?:\\.|[^:\\])*):', line.rstrip('\r\n') + ':')
            values = [re.sub(r'\\(.)', r'\1', field) for field in fields]
            if len(fields) > 4 and all(field == '*' or value == want for field, value, want in zip(fields, values, wanted)):
                return str(values[4])
    return ''


def describe(options: Options) -> list[Any]:
    def optional(text: str | None) -> bytes | None:
        return None if text is None else encode(text)
    return [ConninfoOption(name.encode(), optional(variable), optional(default), optional(options.get(name)), name.encode(),
                           b'*' if name.endswith('password') else b'', 20) for name, (variable, default) in OPTIONS.items()]


class Conninfo:
    @classmethod
    def get_defaults(cls) -> list[Any]:
        return describe(with_defaults({}))

    @classmethod
    def parse(cls, conninfo: bytes) -> list[Any]:
        return describe(parse(conninfo))

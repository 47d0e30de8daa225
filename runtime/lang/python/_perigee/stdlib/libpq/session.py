"""Opens and closes a connection, and describes it."""
import logging
import os
import random
import re
import time
from collections import deque
from collections.abc import Callable, Generator
from typing import Any, Self

from psycopg._encodings import pg2pyenc
from psycopg.errors import NotSupportedError, OperationalError
from psycopg.pq.misc import PGnotify, connection_summary

from . import conninfo
from .auth import Authentication
from .conninfo import Options, encode
from .result import FATAL_ERROR, NONFATAL_ERROR, PGresult, clean_message
from .wire import INT32, Steps, Wire, message, string

OK, BAD, STARTED = range(3)  # as in psycopg.pq.ConnStatus
POLL_FAILED, POLL_OK = 0, 3
PING_OK, PING_REJECT, PING_NO_RESPONSE, PING_NO_ATTEMPT = range(4)
PROTOCOL = 3 << 16
CANNOT_CONNECT_NOW = b'57P03'
SESSION_VARIABLES = {'PGDATESTYLE': 'datestyle', 'PGTZ': 'timezone', 'PGGEQO': 'geqo'}


class Refused(OperationalError):  # type: ignore[misc]
    """The server or the TLS handshake has failed an attempt, so one with the other kind of encryption may follow."""


class Session:
    notice_handler: Callable[[PGresult], None] | None = None
    notify_handler: Callable[[Any], None] | None = None
    status = BAD
    finished = False
    error = b''
    ping_result = PING_NO_ATTEMPT
    authentication: Authentication | None = None
    cancel_key = b''  # the server's process ID and secret

    def __init__(self) -> None:
        self.wire = Wire()
        self.given: Options = {}
        self.current: Options = {}  # the options for the host in use
        self.parameters: dict[bytes, bytes] = {}
        self.notifications: deque[Any] = deque()
        self.steps: Steps | None = None
        self.pid = os.getpid()

    def __del__(self) -> None:
        if self.pid == os.getpid():
            self.finish()

    def __repr__(self) -> str:
        return f'<psycopg.pq.PGconn {connection_summary(self)} at 0x{id(self):x}>'

    @classmethod
    def connect_start(cls, text: bytes) -> Self:
        self = cls()
        try:
            self.given = conninfo.with_defaults(conninfo.parse(text))
            self.given['dbname'] = self.given.get('dbname') or self.given['user']
            conninfo.check(self.given)
            self.current = conninfo.split_hosts(self.given)[0]
            self.reset_start()
        except OperationalError as e:
            self.fail(e)
        return self

    @classmethod
    def connect(cls, text: bytes) -> Self:
        self = cls.connect_start(text)
        self.complete_connection()
        return self

    @classmethod
    def ping(cls, text: bytes) -> int:
        self = cls.connect(text)
        self.finish()
        return self.ping_result

    def reset_start(self) -> None:
        if self.finished:
            raise OperationalError("couldn't reset connection")
        self.disconnect()
        self.status, self.error, self.ping_result, self.steps = STARTED, b'', PING_NO_RESPONSE, self.try_hosts()
        self.connect_poll()  # The caller may wait for the socket before it polls.

    def reset(self) -> None:
        self.check_open()
        self.reset_start()
        self.complete_connection()

    def connect_poll(self) -> int:
        self.check_open()
        if self.steps:
            try:
                return next(self.steps)
            except StopIteration:
                self.status, self.steps = OK, None
            except OperationalError as e:
                self.fail(e)
        return POLL_OK if self.status == OK else POLL_FAILED

    reset_poll = connect_poll

    def complete_connection(self) -> None:
        seconds = int(self.given.get('connect_timeout') or 0)
        deadline = time.monotonic() + seconds
        while (event := self.connect_poll()) not in (POLL_OK, POLL_FAILED):
            if not self.wire.wait(event, max(0, deadline - time.monotonic()) if seconds > 0 else None):
                self.fail(OperationalError('timeout expired'))

    def try_hosts(self) -> Steps:
        hosts, target, problems = conninfo.split_hosts(self.given), self.given['target_session_attrs'], []
        if self.given['load_balance_hosts'] == 'random':
            random.shuffle(hosts)
        for target in ('standby', 'any') if target == 'prefer-standby' else (target,):
            for options in hosts:
                self.current = options | {'password': conninfo.find_password(options)}
                attempts = {'disable': [False], 'allow': [False, True], 'prefer': [True, False]}.get(options['sslmode'], [True])
                while attempts:
                    try:
                        yield from self.open_wire(attempts)
                        yield from self.log_in()
                        yield from self.check_target(target)
                        return
                    except (OperationalError, OSError, ValueError, LookupError) as e:  # The last two mean a malformed message.
                        problems.append(f'connection to server at "{options["host"] or options["hostaddr"]}", port {options["port"]} failed: {e}')
                        self.wire.close()
                        if not isinstance(e, Refused):
                            break
        raise OperationalError('\n'.join(problems))

    def open_wire(self, attempts: list[bool]) -> Steps:
        """Connects with or without TLS, as the first of the attempts says, and removes the attempts that it has used."""
        self.wire = Wire()
        yield from self.wire.connect(self.current)
        if not attempts.pop(0):
            return
        if self.current['sslnegotiation'] == 'direct' or (yield from self.wire.request_tls()):
            try:
                yield from self.wire.start_tls(self.current)
            except (OSError, OperationalError) as e:
                raise Refused(f'SSL error: {e}') from None
        elif attempts:
            attempts.clear()
        else:
            raise OperationalError('server does not support SSL, but SSL was required')

    def log_in(self) -> Steps:
        options, wire = self.current, self.wire
        values = {name: os.environ.get(variable) for variable, name in SESSION_VARIABLES.items() if os.environ.get(variable, '').lower() != 'default'}
        values |= {name: options.get(name) for name in ('user', 'replication', 'options', 'client_encoding')}
        values |= {'database': options['dbname'], 'application_name': options.get('application_name') or options.get('fallback_application_name')}
        if values['client_encoding'] == 'auto':
            values['client_encoding'] = 'UTF8'
        wire.write(message(b'', INT32.pack(PROTOCOL), *(string(encode(s)) for name, value in values.items() if value for s in (name, value)), b'\0'))
        self.parameters = {}
        self.authentication = authentication = Authentication(options, wire.tls.getpeercert(True) if wire.tls else None)
        while True:
            kind, body = yield from self.receive()
            if kind == 'E':
                (result := PGresult(FATAL_ERROR)).read_error(body)
                starting = result.error_field(ord('C')) == CANNOT_CONNECT_NOW
                self.ping_result = PING_REJECT if starting else PING_OK
                raise (OperationalError if starting or authentication.done else Refused)(result.error_message.decode(errors='surrogateescape').strip())
            self.ping_result = PING_OK
            if kind == 'R':
                wire.write(authentication.respond(body))
            elif not authentication.done:
                raise OperationalError(f'expected authentication request from server, but received {kind}')
            elif kind == 'K':
                self.cancel_key = body
            elif kind == 'Z':
                return
            else:
                self.handle_unsolicited(kind, body)

    def check_target(self, target: str) -> Steps:
        if target == 'any':
            return
        standby, read_only = (self.parameters.get(name) for name in (b'in_hot_standby', b'default_transaction_read_only'))
        if not (standby and read_only):  # Servers before version 14 do not report these.
            self.wire.write(message(b'Q', string(b"select pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')")))
            while (reply := (yield from self.receive()))[0] != 'Z':
                if reply[0] == 'D':
                    standby, read_only = b'on' if reply[1][6:7] == b't' else b'off', reply[1][11:]
        if target in ('primary', 'standby') and (standby == b'on') != (target == 'standby'):
            raise OperationalError('server is in hot standby mode' if target == 'primary' else 'server is not in hot standby mode')
        if target.startswith('read') and (b'on' in (standby, read_only)) != (target == 'read-only'):
            raise OperationalError('session is read-only' if target == 'read-write' else 'session is not read-only')

    def receive(self) -> Generator[int, None, tuple[str, bytes]]:
        while not (kind := self.wire.peek()):
            yield from self.wire.exchange()
        return kind, self.wire.take()

    def handle_unsolicited(self, kind: str, body: bytes) -> None:
        """Handles a message that is no part of a result. An error outside a command counts as a notice."""
        if kind == 'S':
            name, value, _ = body.split(b'\0')
            self.parameters[name] = value
        elif kind == 'A':
            channel, payload, _ = body[4:].split(b'\0')
            self.notifications.append(PGnotify(channel, int.from_bytes(body[:4]), payload))
        elif kind in 'NE' and self.notice_handler:
            (result := PGresult(NONFATAL_ERROR)).read_error(body)
            try:
                self.notice_handler(result)
            except Exception as e:
                logging.getLogger('psycopg').exception('error in notice receiver: %s', e)

    def fail(self, error: Exception) -> None:
        """Ends the connection. Messages that have already arrived can still be read."""
        self.wire.close()
        self.status, self.steps = BAD, None
        self.error += encode(str(error)) + b'\n'

    def disconnect(self) -> None:
        if self.status == OK:
            self.wire.write(message(b'X'))
            self.wire.flush()
        self.wire.close()
        self.notifications.clear()
        self.status, self.steps = BAD, None

    def finish(self) -> None:
        self.disconnect()
        self.finished, self.error = True, b''

    def check_open(self) -> None:
        if self.finished:
            raise OperationalError('the connection is closed')

    def option(self, name: str) -> bytes:
        self.check_open()
        return encode(self.current.get(name, ''))

    db = property(lambda self: self.option('dbname'))
    user = property(lambda self: self.option('user'))
    password = property(lambda self: self.option('password'))
    host = property(lambda self: self.option('host') or self.option('hostaddr'))
    hostaddr = property(lambda self: self.option('hostaddr') or self.wire.address.encode())
    port = property(lambda self: self.option('port') if self.given.get('port') else self.if_open(b''))
    tty = property(lambda self: self.option('tty'))
    options = property(lambda self: self.option('options'))
    info = property(lambda self: self.if_open(conninfo.describe(self.given)))
    protocol_version = property(lambda self: self.if_open(3))
    backend_pid = property(lambda self: self.if_open(int.from_bytes(self.cancel_key[:4]) if self.status == OK else 0))
    used_password = property(lambda self: bool(self.authentication and self.authentication.method))
    needs_password = property(lambda self: self.used_password and not self.current['password'])
    used_gssapi = False
    ssl_in_use = property(lambda self: self.if_open(bool(self.wire.tls)))
    error_message = property(lambda self: b'connection pointer is NULL\n' if self.finished else self.error)

    def if_open[T](self, value: T) -> T:
        self.check_open()
        return value

    @property
    def full_protocol_version(self) -> int:
        raise NotSupportedError('full_protocol_version requires libpq 18')

    @property
    def server_version(self) -> int:
        found = re.match(rb'(\d+)(?:\.(\d+))?(?:\.(\d+))?', self.parameter_status(b'server_version') or b'')
        major, minor, patch = map(int, found.groups(b'0')) if found else (0, 0, 0)
        return major * 10000 + (minor * 100 + patch if major < 10 or found and found[3] else minor)

    @property
    def socket(self) -> int:
        if not (sock := self.if_open(self.wire.sock)):
            raise OperationalError('the connection is lost')
        return sock.fileno()

    def parameter_status(self, name: bytes) -> bytes | None:
        return self.if_open(self.parameters.get(name))

    @property
    def _encoding(self) -> str:
        return str(pg2pyenc(self.parameters.get(b'client_encoding', b'UTF8'))) if self.status == OK else 'utf-8'

    def get_error_message(self, encoding: str = '') -> str:
        return clean_message(self.error_message, encoding or self._encoding)

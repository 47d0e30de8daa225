"""Sends commands, one at a time or in a pipeline, and the data of COPY."""
import struct
from collections.abc import Callable, Sequence
from typing import Concatenate, NoReturn

from psycopg.errors import NotSupportedError, OperationalError

from . import auth
from .cancel import PGcancel, PGcancelConn
from .escaping import Escaping
from .receiver import OFF, ON, Command, Receiver, State
from .result import COMMAND_OK, COPY_BOTH, COPY_IN, COPY_OUT, SINGLE_TUPLE, TUPLES_CHUNK, PGresult
from .session import BAD, OK
from .wire import CHUNK, INT32, READING, WRITING, message, string

Buffer = bytes | bytearray | memoryview
Values = Sequence[Buffer | None] | None
Numbers = Sequence[int] | None

SYNC = message(b'S')
DESCRIBE_AND_EXECUTE = message(b'D', b'P\0') + message(b'E', bytes(5))
NULL = INT32.pack(-1)
MAX_PARAMETERS = 65535
MAX_UNSENT_COPY = 1 << 20  # bytes; beyond this, put_copy_data makes its caller wait


def array(code: str, numbers: Numbers) -> bytes:
    numbers = numbers or ()
    if len(numbers) > MAX_PARAMETERS:
        raise OperationalError(f'sending query and params failed: number of parameters must be between 0 and {MAX_PARAMETERS}')
    return struct.pack(f'!H{len(numbers)}{code}', len(numbers), *numbers)


def bind(name: bytes, values: Values, formats: Numbers, result_format: int) -> bytes:
    values = values or ()
    if formats and len(formats) != len(values):
        raise ValueError(f'got {len(values)} param_values but {len(formats)} param_formats')
    parts = [array('h', formats or [0] * len(values)), len(values).to_bytes(2)]
    for i, value in enumerate(values):
        if value is None:
            parts.append(NULL)
        else:
            data = bytes(value) if formats and formats[i] else bytes(value).partition(b'\0')[0]  # libpq takes text for a C string.
            parts += INT32.pack(len(data)), data
    return message(b'B', b'\0', string(name), *parts, array('h', [result_format])) + DESCRIBE_AND_EXECUTE


class PGconn(Receiver):
    is_nonblocking = False

    @property
    def nonblocking(self) -> int:
        return int(self.is_nonblocking and self.status != BAD)

    @nonblocking.setter
    def nonblocking(self, value: int) -> None:
        if self.status == BAD:
            raise OperationalError(f'setting nonblocking failed: {self.get_error_message()}')
        self.is_nonblocking = bool(value)

    def flush(self) -> int:
        """Returns 1 if output remains. It also reads, because the server may stop reading until it can write."""
        if self.finished:
            raise OperationalError('flushing failed: the connection is closed')
        while self.status != BAD and not self.wire.flush() and self.read():
            if self.is_nonblocking:
                return 1
            self.wire.wait(READING | WRITING)
        if self.status == BAD:
            raise OperationalError(f'flushing failed: {self.get_error_message()}')
        return 0

    def refuse(self, operation: str, reason: str) -> NoReturn:
        self.error = reason.encode() + b'\n'
        raise OperationalError(f'{operation} failed: {reason}')

    def send(self, command: Command, data: bytes) -> None:
        self.check_open()
        if self.status != OK:
            self.refuse('sending query', 'no connection to the server')
        if self.state is State.COPY or self.state is not State.IDLE and not self.pipeline_status:
            self.refuse('sending query', 'another command is already in progress')
        if command.kind == 'Q' and self.pipeline_status:
            self.refuse('sending query', 'PQsendQuery not allowed in pipeline mode')
        self.wire.write(data if self.pipeline_status or command.kind == 'Q' else data + SYNC)
        self.commands.append(command)
        if self.state is State.IDLE:
            self.error = b''
            self.begin_next_command()
        if not self.pipeline_status or command.kind == 'S' or self.wire.unsent >= CHUNK:
            self.flush()

    def send_query(self, command: bytes) -> None:
        self.send(Command('Q', command), message(b'Q', string(command)))

    def send_query_params(self, command: bytes, param_values: Values, param_types: Numbers = None, param_formats: Numbers = None,
                          result_format: int = 0) -> None:
        if param_types and len(param_types) != len(param_values or ()):
            raise ValueError(f'got {len(param_values or ())} param_values but {len(param_types)} param_types')
        parse = message(b'P', b'\0', string(command), array('I', param_types))
        self.send(Command('E', command), parse + bind(b'', param_values, param_formats, result_format))

    def send_prepare(self, name: bytes, command: bytes, param_types: Numbers = None) -> None:
        self.send(Command('P', command), message(b'P', string(name), string(command), array('I', param_types)))

    def send_query_prepared(self, name: bytes, param_values: Values, param_formats: Numbers = None, result_format: int = 0) -> None:
        self.send(Command('E'), bind(name, param_values, param_formats, result_format))

    def send_describe_prepared(self, name: bytes) -> None:
        self.send(Command('D'), message(b'D', b'S', string(name)))

    def send_describe_portal(self, name: bytes) -> None:
        self.send(Command('D'), message(b'D', b'P', string(name)))

    def send_close_prepared(self, name: bytes) -> None:
        self.send(Command('C'), message(b'C', b'S', string(name)))

    def send_close_portal(self, name: bytes) -> None:
        self.send(Command('C'), message(b'C', b'P', string(name)))

    def last_result(self) -> PGresult | None:
        last = None
        while result := self.get_result():
            last = result
            if self.state is State.COPY or self.status == BAD:
                break
        return last

    @staticmethod
    def blocking[**P](send: Callable[Concatenate['PGconn', P], None]) -> Callable[Concatenate['PGconn', P], PGresult]:
        """Returns the form of a method that waits for the result."""
        def execute(self: 'PGconn', /, *args: P.args, **options: P.kwargs) -> PGresult:
            if self.pipeline_status:
                self.refuse('executing query', 'synchronous command execution functions are not allowed in pipeline mode')
            while self.last_result() and self.state is State.COPY:  # The results of earlier commands are discarded.
                if self.copy_status == COPY_OUT:
                    self.state = State.BUSY
                else:
                    self.put_copy_end(b'COPY terminated by new PQexec')
            send(self, *args, **options)
            return self.last_result() or self.refuse('executing query', 'the server sent no result')
        return execute

    exec_, exec_params, prepare, exec_prepared = blocking(send_query), blocking(send_query_params), blocking(send_prepare), blocking(send_query_prepared)
    describe_prepared, describe_portal = blocking(send_describe_prepared), blocking(send_describe_portal)
    close_prepared, close_portal = blocking(send_close_prepared), blocking(send_close_portal)

    def set_single_row_mode(self) -> None:
        self.set_partial_mode(SINGLE_TUPLE, 1, 'single row')

    def set_chunked_rows_mode(self, size: int) -> None:
        self.set_partial_mode(TUPLES_CHUNK, size, 'chunked rows')

    def set_partial_mode(self, status: int, rows: int, name: str) -> None:
        if self.state is not State.BUSY or self.result or not self.commands or self.commands[0].kind not in 'QE' or rows < 1:
            raise OperationalError(f'setting {name} mode failed')
        self.partial_status, self.partial_rows = status, rows

    def enter_pipeline_mode(self) -> None:
        if not self.pipeline_status:
            if self.state is not State.IDLE or self.finished:
                raise OperationalError('failed to enter pipeline mode')
            self.pipeline_status = ON

    def exit_pipeline_mode(self) -> None:
        if self.finished:
            raise OperationalError(self.get_error_message())
        if self.commands or self.state not in (State.IDLE, State.BETWEEN):
            raise OperationalError('cannot exit pipeline mode ' + ('while busy' if self.state is State.BUSY else 'with uncollected results'))
        self.pipeline_status, self.state = OFF, State.IDLE
        self.wire.flush()

    def pipeline_sync(self) -> None:
        if not self.pipeline_status:
            raise OperationalError('connection not in pipeline mode')
        self.send(Command('S'), SYNC)

    def send_flush_request(self) -> None:
        if self.status != OK:
            self.refuse('flush request', 'no connection to the server')
        self.wire.write(message(b'H'))

    def check_copy(self, operation: str, direction: int) -> None:
        if self.state is not State.COPY or self.copy_status not in (direction, COPY_BOTH):
            self.refuse(operation, 'no COPY in progress')

    def put_copy_data(self, buffer: Buffer) -> int:
        self.check_copy('sending copy data', COPY_IN)
        self.parse()
        if self.wire.unsent >= CHUNK and self.flush() and self.wire.unsent >= MAX_UNSENT_COPY:
            return 0
        self.wire.write(message(b'd', buffer))
        return 1

    def put_copy_end(self, error: bytes | None = None) -> int:
        self.check_copy('sending copy end', COPY_IN)
        self.wire.write(message(b'c') if error is None else message(b'f', string(error)))
        if self.commands and self.commands[0].kind != 'Q':  # The server has ignored the Sync that followed the command.
            self.wire.write(SYNC)
        self.leave_copy(remaining=COPY_OUT)
        self.flush()
        return 1

    def get_copy_data(self, async_: int) -> tuple[int, memoryview]:
        self.check_copy('receiving copy data', COPY_OUT)
        while True:
            if (kind := self.peek()) == 'd':
                if data := self.wire.take():
                    return len(data), memoryview(data)
            elif kind in ('A', 'N', 'S'):
                self.handle_unsolicited(kind, self.wire.take())
            elif kind:
                if kind == 'c':
                    self.wire.take()
                    self.leave_copy(remaining=COPY_IN)
                else:
                    self.state = State.BUSY
                return -1, memoryview(b'')
            elif async_:
                return 0, memoryview(b'')
            elif not self.wait_for_input():
                raise OperationalError(f'receiving copy data failed: {self.get_error_message()}')

    def leave_copy(self, remaining: int) -> None:
        """Ends one direction of COPY. Replication uses both."""
        if self.copy_status == COPY_BOTH:
            self.copy_status = remaining
        else:
            self.state = State.BUSY

    def cancel_conn(self) -> PGcancelConn:
        if self.finished:
            raise OperationalError("couldn't create cancelConn object")
        return PGcancelConn(self)

    def get_cancel(self) -> PGcancel:
        if not self.wire.sock:
            raise OperationalError("couldn't create cancel object")
        return PGcancel(self)

    def encrypt_password(self, passwd: bytes, user: bytes, algorithm: bytes | None = None) -> bytes:
        self.check_open()
        algorithm = algorithm or self.exec_(b'show password_encryption').get_value(0, 0) or b''
        if algorithm == b'scram-sha-256':
            return auth.scram_verifier(passwd, int(self.parameters.get(b'scram_iterations', 4096)))
        if algorithm not in (b'md5', b'on', b'off'):
            self.refuse('password encryption', f'unrecognized password encryption algorithm "{algorithm.decode(errors="replace")}"')
        return auth.md5(passwd + user)

    def change_password(self, user: bytes, passwd: bytes) -> None:
        escaping = Escaping(self)
        query = b'ALTER USER %b PASSWORD %b' % (escaping.escape_identifier(user), escaping.escape_literal(self.encrypt_password(passwd, user)))
        if self.exec_(query).status != COMMAND_OK:
            raise OperationalError(f'failed to change password: {self.get_error_message()}')

    def trace(self, argument: int) -> NoReturn:
        raise NotSupportedError('tracing the protocol is not supported in a function')

    set_trace_flags = trace

    def untrace(self) -> None:
        """Does nothing, because tracing is never on."""

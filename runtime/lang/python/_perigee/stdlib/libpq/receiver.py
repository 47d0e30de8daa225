"""Turns the server's messages into results. The states and their transitions are those that libpq's callers observe."""
import struct
from collections import deque
from enum import Enum, auto
from typing import Any, NamedTuple

from psycopg.errors import NotSupportedError, OperationalError

from .result import (
    COMMAND_OK,
    COPY_BOTH,
    COPY_IN,
    COPY_OUT,
    EMPTY_QUERY,
    FATAL_ERROR,
    PIPELINE_ABORTED,
    PIPELINE_SYNC,
    TUPLES_CHUNK,
    TUPLES_OK,
    Column,
    PGresult,
)
from .session import BAD, OK, Session
from .wire import READING, WRITING

OFF, ON, ABORTED = range(3)  # as in psycopg.pq.PipelineStatus
ACTIVE, UNKNOWN = 1, 4  # as in psycopg.pq.TransactionStatus
TRANSACTION_STATUS = {b'I': 0, b'T': 2, b'E': 3}
COPY_STATUS = {'G': COPY_IN, 'H': COPY_OUT, 'W': COPY_BOTH}


class State(Enum):
    IDLE = auto()
    BUSY = auto()  # A result is incomplete.
    READY = auto()  # A result is waiting for get_result.
    BETWEEN = auto()  # In a pipeline, get_result has yet to return the None that ends a command.
    COPY = auto()


class Command(NamedTuple):
    """A command whose results are outstanding."""
    kind: str  # the type of its main message: Query, Execute, Parse, Describe, Close or Sync
    query: bytes = b''


class Receiver(Session):
    state = State.IDLE
    pipeline_status = OFF
    idle_status = 0  # the transaction status after the last command
    result: PGresult | None = None
    copy_status = COPY_IN  # the direction, in the state COPY
    partial_status = partial_rows = 0  # for a command whose rows are returned in parts

    def __init__(self) -> None:
        super().__init__()
        self.commands: deque[Command] = deque()

    def disconnect(self) -> None:
        super().disconnect()
        self.commands.clear()
        self.state, self.pipeline_status, self.idle_status, self.result = State.IDLE, OFF, 0, None

    @property
    def transaction_status(self) -> int:
        return UNKNOWN if self.status != OK else self.idle_status if self.state is State.IDLE else ACTIVE

    def read(self) -> bool:
        """Reads the available input, and reports whether the connection is still open."""
        try:
            self.wire.read()
        except OperationalError as e:
            self.fail(e)
        return self.status != BAD

    def wait_for_input(self) -> bool:
        self.wire.wait(READING if self.wire.flush() else READING | WRITING)
        return self.read()

    def consume_input(self) -> None:
        self.wire.flush()
        if not self.read():
            raise OperationalError(f'consuming input failed: {self.get_error_message()}')

    def is_busy(self) -> int:
        self.parse()
        return int(self.state is State.BUSY and self.status != BAD)

    def notifies(self) -> Any:
        self.parse()
        return self.notifications.popleft() if self.notifications else None

    def get_result(self) -> PGresult | None:
        self.parse()
        while self.state is State.BUSY:
            if not self.wait_for_input():
                self.state, self.result = State.IDLE, None
                self.commands.clear()
                return self.make_empty_result(FATAL_ERROR)
            self.parse()
        result, self.result = self.result, None
        if self.state is State.COPY:
            return result or PGresult(self.copy_status)
        if self.state is State.BETWEEN:
            self.begin_next_command()
        elif result and result.status == self.partial_status and result.rows:
            self.state, self.result = State.BUSY, PGresult(TUPLES_OK, result.columns)
        elif result:
            kind = self.commands[0].kind if self.commands else 'Q'
            if kind != 'Q' and (kind != 'S' or result.status == PIPELINE_SYNC):
                self.commands.popleft()
            self.state = State.BETWEEN if self.pipeline_status else State.BUSY
            if result.status == PIPELINE_SYNC:
                self.begin_next_command()
        return result

    def make_empty_result(self, exec_status: int) -> PGresult:
        result = PGresult(exec_status)
        if exec_status == FATAL_ERROR:
            result.error_message = self.error
        return result

    def begin_next_command(self) -> None:
        self.partial_status = self.partial_rows = 0
        if not self.commands:
            self.state = State.IDLE
        elif self.pipeline_status == ABORTED and self.commands[0].kind != 'S':  # The server skips commands up to the next Sync.
            self.complete(PGresult(PIPELINE_ABORTED))
        else:
            self.state = State.BUSY

    def complete(self, result: PGresult) -> None:
        self.state, self.result = State.READY, result

    def peek(self) -> str:
        try:
            return self.wire.peek()
        except OperationalError as e:
            self.wire.input.clear()
            self.fail(e)
            return ''

    def parse(self) -> None:
        """Handles messages until a result is complete."""
        while kind := self.peek():
            if self.state is State.BUSY and kind not in 'ANS':
                if kind == 'C' and self.result and self.result.rows and self.partial_status == TUPLES_CHUNK:
                    self.result.status, self.state = TUPLES_CHUNK, State.READY  # The last rows precede the command's own result.
                else:
                    self.handle(kind, self.wire.take())
            elif kind in 'AN' or self.state in (State.IDLE, State.BUSY):
                self.handle_unsolicited(kind, self.wire.take())
            else:
                return

    def handle(self, kind: str, body: bytes) -> None:
        result = self.result
        if kind == 'D' and result:
            result.read_row(body)
            if len(result.rows) == self.partial_rows:
                result.status, self.state = self.partial_status, State.READY
            return
        command = self.commands[0] if self.commands else Command('Q')
        if kind == 'T':
            self.result = result = result or PGresult(COMMAND_OK if command.kind == 'D' else TUPLES_OK)
            result.read_columns(body)
            if command.kind == 'D':
                self.complete(result)
        elif kind == 'C':
            self.complete(result := result or PGresult(COMMAND_OK))
            result.command_status = body[:-1]
        elif kind == 'Z':
            self.idle_status = TRANSACTION_STATUS.get(body, UNKNOWN)
            if self.pipeline_status:
                self.pipeline_status = ON
                self.complete(PGresult(PIPELINE_SYNC))
            else:
                self.commands.clear()
                self.state = State.IDLE
        elif kind == 'E':
            self.handle_error(body, command)
        elif kind == 'I':
            self.complete(PGresult(EMPTY_QUERY))
        elif kind == 't':
            self.result = PGresult(COMMAND_OK)
            self.result.parameter_types = struct.unpack_from(f'!{len(body) // 4}I', body, 2)
        elif (kind, command.kind) in (('1', 'P'), ('3', 'C'), ('n', 'D')):
            self.complete(result or PGresult(COMMAND_OK))
        elif kind in COPY_STATUS:
            self.state, self.copy_status = State.COPY, COPY_STATUS[kind]
            self.result = PGresult(self.copy_status, [Column(format=f) for f in struct.unpack_from(f'!{len(body) // 2 - 1}h', body, 3)])
            self.result.binary_tuples = body[0]
        elif kind not in '123ncd':
            self.wire.input.clear()
            self.fail(OperationalError(f'unexpected response from server; first received character was "{kind}"'))

    def handle_error(self, body: bytes, command: Command) -> None:
        try:
            encoding = self._encoding
        except NotSupportedError:  # Python has no codec for the client encoding.
            encoding = 'latin-1'
        self.complete(result := PGresult(FATAL_ERROR))
        result.read_error(body, command.query, encoding)
        self.error = result.error_message
        if self.pipeline_status:
            self.pipeline_status = ABORTED

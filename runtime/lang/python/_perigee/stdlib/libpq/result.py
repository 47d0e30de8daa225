"""The result of a command."""
import struct
from collections.abc import Sequence
from typing import Any, NamedTuple

from psycopg.errors import OperationalError
from psycopg.pq._enums import ExecStatus
from psycopg.pq.misc import strip_severity

from .wire import INT32

(EMPTY_QUERY, COMMAND_OK, TUPLES_OK, COPY_OUT, COPY_IN, BAD_RESPONSE, NONFATAL_ERROR, FATAL_ERROR, COPY_BOTH, SINGLE_TUPLE,
 PIPELINE_SYNC, PIPELINE_ABORTED, TUPLES_CHUNK) = range(13)

COLUMN = struct.Struct('!IhIhih')
COUNTING_COMMANDS = b'INSERT', b'SELECT', b'UPDATE', b'DELETE', b'MERGE', b'FETCH', b'MOVE', b'COPY'
EXCERPT_WIDTH, EXCERPT_MARGIN = 60, 10  # the characters of a statement that an error shows, and the minimum after its position


class Column(NamedTuple):
    name: bytes | None = None
    table: int = 0
    number: int = 0
    type: int = 0
    size: int = 0
    modifier: int = 0
    format: int = 0


class PGresult:
    command_status: bytes | None = b''
    error_message = b''
    binary_tuples = 0
    parameter_types: Sequence[int] = ()

    def __init__(self, status: int, columns: Sequence[Column] = ()) -> None:
        self.status = status
        self.rows: list[list[bytes | None]] = []
        self.fields: dict[int, bytes] = {}
        self.set_columns(columns)

    def __repr__(self) -> str:
        return f'<psycopg.pq.PGresult [{ExecStatus(self.status).name}] at 0x{id(self):x}>'

    def set_columns(self, columns: Sequence[Column]) -> None:
        self.columns, self.nfields = columns, len(columns)
        self.binary_tuples = int(bool(columns) and all(column.format for column in columns))

    def read_columns(self, body: bytes) -> None:
        columns, at = [], 2
        while at < len(body):
            end = body.index(0, at)
            columns.append(Column(body[at:end], *COLUMN.unpack_from(body, end + 1)))
            at = end + 1 + COLUMN.size
        self.set_columns(columns)

    def read_row(self, body: bytes) -> None:
        row: list[bytes | None] = []
        at, unpack = 2, INT32.unpack_from
        for _ in self.columns:
            size, = unpack(body, at)
            at += 4
            row.append(None if size < 0 else body[at:(at := at + size)])
        self.rows.append(row)

    def read_error(self, body: bytes, query: bytes = b'', encoding: str = 'utf-8') -> None:
        """Builds the message that libpq shows at its default verbosity."""
        self.fields = {field[0]: field[1:] for field in body.split(b'\0') if field}
        fields = {chr(code): value for code, value in self.fields.items()}
        text = fields.get('S', b'') + b':  ' + fields.get('M', b'')
        position, query = (fields['P'], query) if 'P' in fields else (fields.get('p', b''), fields.get('q', b''))
        if position and query:
            text += excerpt(query.decode(encoding, 'replace'), int(position) - 1).encode(encoding, 'replace')
        elif position:
            text += b' at character ' + position
        for code, label in ('D', b'DETAIL'), ('H', b'HINT'), ('q', b'QUERY'), ('W', b'CONTEXT'):
            if code in fields and (code != 'W' or self.status == FATAL_ERROR):
                text += b'\n%b:  %b' % (label, fields[code])
        self.error_message = text + b'\n'

    def clear(self) -> None:
        vars(self).update(vars(PGresult(FATAL_ERROR)), command_status=None, error_message=b'', parameter_types=())

    def get_error_message(self, encoding: str = 'utf-8') -> str:
        return clean_message(self.error_message, encoding)

    def error_field(self, fieldcode: int) -> bytes | None:
        return self.fields.get(fieldcode)

    @property
    def ntuples(self) -> int:
        return len(self.rows)

    def get_value(self, row_number: int, column_number: int) -> bytes | None:
        try:
            return self.rows[row_number][column_number]
        except IndexError:
            return None

    def column(self, number: int) -> Column:
        return self.columns[number] if 0 <= number < self.nfields else Column()

    def fname(self, column_number: int) -> bytes | None:
        return self.column(column_number).name

    def ftable(self, column_number: int) -> int:
        return self.column(column_number).table

    def ftablecol(self, column_number: int) -> int:
        return self.column(column_number).number

    def fformat(self, column_number: int) -> int:
        return self.column(column_number).format

    def ftype(self, column_number: int) -> int:
        return self.column(column_number).type

    def fmod(self, column_number: int) -> int:
        return self.column(column_number).modifier

    def fsize(self, column_number: int) -> int:
        return self.column(column_number).size

    @property
    def nparams(self) -> int:
        return len(self.parameter_types)

    def param_type(self, param_number: int) -> int:
        return self.parameter_types[param_number] if 0 <= param_number < self.nparams else 0

    @property
    def command_tuples(self) -> int | None:
        words = (self.command_status or b'').split()
        return int(words[-1]) if words and words[0] in COUNTING_COMMANDS and words[-1].isdigit() else None

    @property
    def oid_value(self) -> int:
        words = (self.command_status or b'').split()
        return int(words[1]) if words[:1] == [b'INSERT'] else 0

    def set_attributes(self, descriptions: list[Any]) -> None:
        if self.columns or self.command_status is None:
            raise OperationalError('PQsetResultAttrs failed')
        self.set_columns([Column(d.name, d.tableid, d.columnid, d.typid, d.typlen, d.atttypmod, d.format) for d in descriptions])


def clean_message(message: bytes, encoding: str) -> str:
    return str(strip_severity(message.decode(encoding, 'replace'))) if message else 'no error details available'


def excerpt(query: str, position: int) -> str:
    """Returns the line of a statement that has an error, with a caret below the position."""
    before = query[:position].replace('\r\n', '\n').replace('\r', '\n').split('\n')
    column = len(before[-1])
    line = (before[-1] + query[position:].replace('\r', '\n').partition('\n')[0]).replace('\t', ' ')
    end = min(len(line), max(EXCERPT_WIDTH, column + EXCERPT_MARGIN))
    start = max(0, end - EXCERPT_WIDTH)
    prefix = f'LINE {len(before)}: ' + '...' * (start > 0)
    return f'\n{prefix}{line[start:end]}{"..." * (end < len(line))}\n{" " * (len(prefix) + column - start)}^'

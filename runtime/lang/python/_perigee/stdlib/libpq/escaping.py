"""Quotes values for the text of a statement."""
import re

from psycopg.errors import OperationalError

from .session import Session

Buffer = bytes | bytearray | memoryview


class Escaping:
    def __init__(self, conn: Session | None = None) -> None:
        self.conn = conn

    def escape_literal(self, data: Buffer) -> bytes:
        text, encoding = self.decode('escape_literal', data)
        prefix = ' E' if '\\' in text else ''
        return (prefix + "'" + text.replace("'", "''").replace('\\', '\\\\') + "'").encode(encoding)

    def escape_identifier(self, data: Buffer) -> bytes:
        text, encoding = self.decode('escape_identifier', data)
        return ('"' + text.replace('"', '""') + '"').encode(encoding)

    def escape_string(self, data: Buffer) -> bytes:
        text, encoding = self.decode('escape_string', data) if self.conn else (bytes(data).partition(b'\0')[0].decode('latin-1'), 'latin-1')
        return text.replace("'", "''").replace('\\', self.backslash()).encode(encoding)

    def escape_bytea(self, data: Buffer) -> bytes:
        backslash = self.backslash()
        if self.conn:
            return f'{backslash}x{data.hex()}'.encode()
        special = {"'": "''", '\\': backslash * 2}
        return ''.join(special.get(chr(byte), chr(byte)) if 0x20 <= byte < 0x7f else f'{backslash}{byte:03o}' for byte in bytes(data)).encode()

    def unescape_bytea(self, data: Buffer) -> bytes:
        if self.conn:
            self.conn.check_open()
        if (text := bytes(data)).startswith(b'\\x'):
            return bytes.fromhex(text[2:].decode())
        return re.sub(rb'\\(\\|[0-3][0-7]{2})', lambda m: b'\\' if m[1] == b'\\' else bytes([int(m[1], 8)]), text)

    def backslash(self) -> str:
        """Returns the form of a backslash inside an ordinary string constant."""
        return '\\' if self.conn and self.conn.parameter_status(b'standard_conforming_strings') == b'on' else '\\\\'

    def decode(self, operation: str, data: Buffer) -> tuple[str, str]:
        """Splits the data into characters, because in some encodings the second byte of one looks like a backslash."""
        if not self.conn:
            raise OperationalError(f'{operation} failed: no connection provided')
        self.conn.check_open()
        encoding = 'latin-1' if (name := self.conn._encoding) == 'ascii' else name  # SQL_ASCII allows any byte.
        try:
            return bytes(data).partition(b'\0')[0].decode(encoding), encoding
        except UnicodeDecodeError:
            raise OperationalError(f'{operation} failed: invalid multibyte character') from None

"""Cancels a running command through a second connection."""
from psycopg.errors import OperationalError

from .result import clean_message
from .session import BAD, OK, POLL_FAILED, POLL_OK, STARTED, Session
from .wire import INT32, Steps, Wire, message

ALLOCATED = 14  # as in psycopg.pq.ConnStatus
CANCEL_REQUEST = 80877102


class PGcancelConn:
    finished = False

    def __init__(self, session: Session) -> None:
        self.options, self.key, self.uses_tls = session.current | {'hostaddr': session.wire.address}, session.cancel_key, bool(session.wire.tls)
        self.wire = Wire()
        self.reset()

    def __del__(self) -> None:
        self.wire.close()

    def reset(self) -> None:
        self.check_open()
        self.wire.close()
        self.wire, self.status, self.error_message = Wire(), ALLOCATED, b''
        self.steps = self.send_request(self.wire, self.options, self.key, self.uses_tls)

    @staticmethod
    def send_request(wire: Wire, options: dict[str, str], key: bytes, uses_tls: bool) -> Steps:
        yield from wire.connect(options)
        if uses_tls:
            if options['sslnegotiation'] != 'direct' and not (yield from wire.request_tls()):
                raise OperationalError('server does not support SSL, but SSL was required')
            yield from wire.start_tls(options)
        wire.write(message(b'', INT32.pack(CANCEL_REQUEST), key))
        try:
            while True:
                yield from wire.exchange()
        except OperationalError:  # The server closes the connection when it has handled the request.
            pass

    def start(self) -> None:
        if self.status != ALLOCATED and not self.finished:
            self.error_message = b'cancel request is already being sent on this connection\n'
        if self.status != ALLOCATED or self.poll() == POLL_FAILED:
            raise OperationalError(f"couldn't start cancellation: {self.get_error_message()}")

    def poll(self) -> int:
        self.check_open()
        if self.status not in (OK, BAD):
            try:
                self.status = STARTED
                return next(self.steps)
            except StopIteration:
                self.status = OK
            except (OperationalError, OSError) as e:
                self.status, self.error_message = BAD, f'connection to server failed: {e}\n'.encode()
            self.wire.close()
        return POLL_OK if self.status == OK else POLL_FAILED

    def blocking(self) -> None:
        self.start()
        while (event := self.poll()) != POLL_OK:
            if event == POLL_FAILED:
                raise OperationalError(f'cancel failed: {self.get_error_message()}')
            self.wire.wait(event)

    @property
    def socket(self) -> int:
        if not self.wire.sock:
            raise OperationalError('cancel connection not opened')
        return self.wire.sock.fileno()

    def get_error_message(self, encoding: str = 'utf-8') -> str:
        return clean_message(self.error_message, encoding)

    def finish(self) -> None:
        self.wire.close()
        self.status, self.error_message, self.finished = BAD, b'connection pointer is NULL\n', True

    def check_open(self) -> None:
        if self.finished:
            raise OperationalError('the cancel connection is closed')


class PGcancel:
    """The older, blocking interface."""

    def __init__(self, session: Session) -> None:
        self.connection = PGcancelConn(session)

    def cancel(self) -> None:
        self.connection.reset()
        self.connection.blocking()

    def free(self) -> None:
        self.connection.finish()

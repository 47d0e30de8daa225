"""urllib3, on which requests and botocore are built."""
from typing import Any

from .. import hooks, outbound
from .httpclient import HostSocket
from .route import Route, for_context, socket_attempt

CUSTOM_TLS_OPTIONS = (
    'assert_fingerprint', 'assert_hostname', 'ca_cert_data', 'ca_cert_dir', 'cert_file', 'key_file', 'key_password',
    'server_hostname', 'ssl_maximum_version', 'ssl_minimum_version', 'ssl_version',
)
# The node's trust store stands in for these copies of the public roots.
PUBLIC_ROOTS = '/certifi/cacert.pem', '/botocore/cacert.pem', '/stripe/data/ca-certificates.crt'
CERT_REQUIRED = None, 2, 'CERT_REQUIRED', 'REQUIRED'


def patch_wait(module: Any) -> None:
    """botocore waits for "100 Continue", and sends the body if nothing arrives."""
    wait_for_read = module.wait_for_read
    module.wait_for_read = lambda sock, timeout=None: not isinstance(sock, HostSocket) and wait_for_read(sock, timeout)


def route_of(connection: Any) -> Route:
    if (any(getattr(connection, name, None) for name in (*CUSTOM_TLS_OPTIONS, 'proxy', 'source_address', '_tunnel_host', '_socks_options'))
            or connection.ca_certs and not str(connection.ca_certs).endswith(PUBLIC_ROOTS)
            or for_context(connection.ssl_context, bool(connection.ca_certs) or connection.cert_reqs not in CERT_REQUIRED) is Route.SOCKET):
        return Route.SOCKET
    # urllib3 overrides the context's verification settings with these two.
    return Route.HOST if connection.cert_reqs in CERT_REQUIRED and connection.assert_hostname is not False else Route.PREFER_SOCKET


def patch_connections(module: Any) -> None:
    plain = module.HTTPConnection
    secure = module.HTTPSConnection
    open_socket, connect_socket, read_response = plain._new_conn, secure.connect, plain.getresponse

    def new_conn(self: Any) -> Any:
        if isinstance(self, secure) or self.proxy or self.source_address:
            return open_socket(self)
        return HostSocket(self.host, self.port, self.timeout)

    def connect(self: Any) -> None:
        if route := route_of(self):
            with socket_attempt(route, self.host, self.port, module.NewConnectionError):
                connect_socket(self)
                return
        self.sock, self.is_verified = HostSocket(self.host, self.port, self.timeout, tls=True), True

    def getresponse(self: Any, *args: object, **options: object) -> Any:
        """Reports connection failures as such, because retry policies treat them differently from failed reads."""
        try:
            return read_response(self, *args, **options)
        except outbound.ConnectTimeout as e:
            raise module.ConnectTimeoutError(self, str(e)) from e
        except outbound.ConnectError as e:
            raise module.NewConnectionError(self, f'Failed to establish a new connection: {e}') from e

    hooks.replace(plain, _new_conn=new_conn, getresponse=getresponse)
    secure.connect = connect

"""origin.py HOST PORT answers each request with a description of it, and logs its path to standard error."""
import http.server
import socketserver
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    def body(self):
        if 'Transfer-Encoding' not in self.headers:
            return self.rfile.read(int(self.headers.get('Content-Length', 0)))
        body = b''
        while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            body += chunk
        return body

    def do_GET(self):
        del self.headers['CF-Connecting-IP']  # a known difference: proxies passed it on only until release 0.3
        headers = sorted(f'{name.lower()}: {value}' for name, value in self.headers.items())
        text = '\n'.join([f'the origin got {self.command} {self.path} {self.body()}', *headers])
        self.send_response_only(200)
        self.log_request()
        self.send_header('Content-Type', 'text/plain')
        self.send_header('Content-Length', len(text.encode()))
        self.end_headers()
        self.wfile.write(text.encode())

    do_POST = do_GET


socketserver.TCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()

"""Measures the compilation of the Python engine, and a Django login in comparison with the CPython that runs this script.

Usage: python3 bench/python_engine.py PERIGEE. It needs Linux and pip.
"""
import contextlib
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
import timeit
import urllib.request
from collections.abc import Iterator
from pathlib import Path

DJANGO = 'django==5.2.7'
APP = '''
from django.conf import settings
from django.contrib.auth.hashers import check_password, make_password
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(SECRET_KEY='benchmark', ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__)
stored = make_password('right')
urlpatterns = [path('', lambda request: HttpResponse(str(check_password(request.POST.get('password', ''), stored))))]
app = get_wsgi_application()

if __name__ == '__main__':
    from wsgiref.simple_server import make_server
    server = make_server('127.0.0.1', 0, app)
    print(f'http://localhost:{server.server_port}', flush=True)
    server.serve_forever()
'''


def resident_bytes(pid: int) -> int:
    """Returns the memory of a process and its children."""
    sizes = subprocess.run(['ps', '-o', 'rss=', '--pid', str(pid), '--ppid', str(pid)], capture_output=True).stdout
    return sum(map(int, sizes.split())) << 10


def log_in(url: str) -> None:
    with urllib.request.urlopen(url, b'password=right') as response:
        if response.read() != b'True':
            sys.exit('the login failed')


@contextlib.contextmanager
def serve(root: Path, *command: str) -> Iterator[tuple[str, int]]:
    """Starts a server with an empty cache, and yields its URL and its peak memory during startup."""
    log, peak = root / f'{Path(command[0]).name}.log', 0
    env = os.environ | {'XDG_CACHE_HOME': str(root / 'cache'), 'XDG_CONFIG_HOME': str(root / 'config'), 'PYTHONPATH': 'lib'}
    with log.open('w') as output, subprocess.Popen(command, cwd=root / 'app', env=env, stdout=output, stderr=output) as server:
        try:
            deadline = time.monotonic() + 900
            while not (url := re.search(r'http://localhost:\d+', log.read_text())):
                if server.poll() is not None or time.monotonic() > deadline:
                    sys.exit(log.read_text())
                peak = max(peak, resident_bytes(server.pid))
                time.sleep(0.25)
            yield url[0], peak
        finally:
            server.terminate()


def main(perigee: str, root: Path) -> None:
    subprocess.run([sys.executable, '-m', 'pip', 'install', '-q', '--no-compile', '--target', root / 'app/lib', DJANGO], check=True)
    (root / 'app/app.py').write_text(APP)
    with serve(root, sys.executable, 'app.py') as (reference, _):
        started = time.monotonic()
        with serve(root, perigee, 'dev', '--port', '0', 'app.py') as (url, peak):
            print(f'python_first_start_s {time.monotonic() - started:.0f}\npython_compile_peak_mib {peak >> 20}')
            rounds = [[timeit.timeit(lambda: log_in(target), number=1) * 1000 for target in (url, reference)] for _ in range(9)]
    ours, theirs = map(statistics.median, zip(*rounds))
    print(f'django_login_ms {ours:.0f}\ndjango_login_cpython_ms {theirs:.0f}\ndjango_login_ratio {ours / theirs:.2f}')


if __name__ == '__main__':
    with tempfile.TemporaryDirectory() as directory:
        main(os.path.abspath(sys.argv[1]), Path(directory))

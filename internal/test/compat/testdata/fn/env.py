"""Writes env.wasm: an http-wasm handler of a few hundred bytes that answers with its environment. It compiles at once."""
import sys


def u(n):
    out = b""
    while True:
        n, low = n >> 7, n & 127
        out += bytes([low | (128 if n else 0)])
        if not n:
            return out
def s(n):
    out = b""
    while True:
        low = n & 127
        n >>= 7
        if n == 0 and not low & 64 or n == -1 and low & 64:
            return out + bytes([low])
        out += bytes([low | 128])
def name(t):
    return u(len(t)) + t.encode()
def vec(items):
    return u(len(items)) + b"".join(items)
def section(i, body):
    return bytes([i]) + u(len(body)) + body
I32, I64 = b"\x7f", b"\x7e"
def fn(args, res):
    return b"\x60" + vec(args) + vec(res)
def const(*v):
    return b"".join(b"\x41" + s(x) for x in v)
def call(i):
    return b"\x10" + u(i)
types = [fn([I32] * 2, [I32]), fn([I32] * 3, []), fn([I32] * 5, []), fn([], [I64]), fn([I32] * 2, [])]
def imp(m, n, t):
    return name(m) + name(n) + b"\0" + u(t)
imports = [imp("wasi_snapshot_preview1", "environ_sizes_get", 0), imp("wasi_snapshot_preview1", "environ_get", 0),
           imp("http_handler", "write_body", 1), imp("http_handler", "set_header_value", 2)]
key, value = b"Cache-Control", b"public, max-age=600"
body = (const(1, 0, len(key), 16, len(value)) + call(3) + const(64, 68) + call(0) + b"\x1a" + const(1024, 8192) + call(1) + b"\x1a"
        + const(1, 8192, 68) + b"\x28\x02\x00" + call(2) + b"\x42\x00\x0b")
def code(b):
    return u(len(b) + 1) + b"\0" + b
def exp(n, kind, i):
    return name(n) + bytes([kind]) + u(i)
sys.stdout.buffer.write(b"\0asm\1\0\0\0" + section(1, vec(types)) + section(2, vec(imports)) + section(3, vec([u(3), u(4)])) + section(5, b"\1\0\2")
    + section(7, vec([exp("memory", 2, 0), exp("handle_request", 0, 4), exp("handle_response", 0, 5)])) + section(10, vec([code(body), code(b"\x0b")]))
    + section(11, vec([b"\0" + const(0) + b"\x0b" + u(len(key)) + key, b"\0" + const(16) + b"\x0b" + u(len(value)) + value])))

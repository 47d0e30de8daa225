package wasmtest

import "net/http"

// Relay returns a function that sends the request that its client describes, and passes on the response. It has a
// few hundred bytes, so a restarted node compiles it at once.
//
// The client sends one byte with the length of the body, the body, and the head in the form that perigee_http.send takes.
// The function responds with the head, an empty line, the body and a NUL byte. Without that byte, the request failed.
//
// A queue message has the same form. Its body is "!", which asks for status 409 unless the request succeeds. A scheduled run
// has no body and does nothing.
func Relay() []byte {
	const (
		ifThen, end, drop, get, set, tee, branchIf = 0x04, 0x0b, 0x1a, 0x20, 0x21, 0x22, 0x0d
		load, loadByte, store64                    = 0x28, 0x2d, 0x37
		isZero, greater, add, sub, void            = 0x45, 0x4a, 0x6a, 0x6b, 0x40
		equal, leave                               = 0x46, 0x0f

		size, bodySize, handle, n          = 0, 1, 2, 3         // locals
		result, newline, nul, buf, bufSize = 0, 8, 9, 16, 60000 // memory
	)
	i32, call, cat := Const, Call, Cat
	var m Module
	readBody, writeBody := m.Import("http_handler", "read_body", "iii:I"), m.Import("http_handler", "write_body", "iii:")
	send, write := m.Import("perigee_http", "send", "iiiI:i"), m.Import("perigee_http", "write", "iii:i")
	finish, head := m.Import("perigee_http", "finish", "i:i"), m.Import("perigee_http", "head", "iii:i")
	read, setStatus := m.Import("perigee_http", "read", "iii:i"), m.Import("http_handler", "set_status_code", "i:")
	m.Memory(1, 0)
	m.Data(newline, "\n")
	ifPositive := func(local int, body ...any) []byte {
		return cat(tee, local, i32(0), greater, ifThen, void, cat(body...), end)
	}
	setStatusIf := func(at int, char byte, status int) []byte {
		return cat(i32(at), loadByte, 0, 0, i32(int(char)), equal, ifThen, void, i32(status), call(setStatus), end)
	}
	respond := func(at int, length ...any) []byte { return cat(i32(1), i32(at), cat(length...), call(writeBody)) }
	m.Export("handle_request", 0, m.Func(":I", 4,
		Loop( // read_body returns the length in the lower half, and the end flag in the upper half
			i32(result), i32(0), i32(buf), get, size, add, i32(bufSize), get, size, sub, call(readBody), store64, 3, 0,
			i32(result), load, 2, 0, get, size, add, set, size,
			i32(result), load, 2, 4, isZero, branchIf, 0),
		get, size, isZero, ifThen, void, Const64(0), leave, end,
		setStatusIf(buf+1, '!', http.StatusConflict),
		i32(buf), loadByte, 0, 0, tee, bodySize, i32(buf+1), add,
		get, size, get, bodySize, sub, i32(1), sub,
		get, bodySize, i32(0), greater, Const64(0), call(send),
		ifPositive(handle,
			get, bodySize, ifPositive(bodySize, get, handle, i32(buf+1), get, bodySize, call(write), drop, get, handle, call(finish), drop),
			get, handle, i32(buf), i32(bufSize), call(head),
			ifPositive(n,
				setStatusIf(buf, '2', http.StatusOK),
				respond(buf, get, n), respond(newline, i32(1)),
				Loop(get, handle, i32(buf), i32(bufSize), call(read), ifPositive(n, respond(buf, get, n), Br(1))),
				get, n, isZero, ifThen, void, respond(nul, i32(1)), end)),
		Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

package wasmtest

// CallingHandler returns an http-wasm handler that sends n requests, one after another, if its path starts with "/c",
// like "/checkout". For other paths it sends none. request is a method and a URL. The status is 500 unless every
// response has a status of 2xx.
func CallingHandler(request string, n int) []byte {
	const (
		drop, get, set, tee, load8, ret        = 0x1a, 0x20, 0x21, 0x22, 0x2d, 0x0f
		ifThen, void, end, branchIf            = 0x04, 0x40, 0x0b, 0x0d
		notEqual, greater, notGreater, or      = 0x47, 0x4a, 0x4c, 0x72
		subtract, handle, remaining, buf, size = 0x6b, 0, 1, 1024, 4096
	)
	var m Module
	getURI := m.Import("http_handler", "get_uri", "ii:i")
	setStatus := m.Import("http_handler", "set_status_code", "i:")
	send := m.Import("perigee_http", "send", "iiiI:i")
	head := m.Import("perigee_http", "head", "iii:i")
	read := m.Import("perigee_http", "read", "iii:i")
	closeRequest := m.Import("perigee_http", "close", "i:")
	m.Memory(1, 0)
	m.Data(0, request+"\n")
	differs := func(at int, c byte) []byte { return Cat(Const(at), load8, 0, 0, Const(int(c)), notEqual) }
	fail := Cat(ifThen, void, Const(500), Call(setStatus), Const64(0), ret, end)
	m.Export("handle_request", 0, m.Func(":I", 2,
		Const(buf), Const(size), Call(getURI), drop,
		differs(buf+1, 'c'), ifThen, void, Const64(0), ret, end,
		Const(n), set, remaining,
		Loop(
			Const(0), Const(len(request)+1), Const(0), Const64(0), Call(send), tee, handle, Const(0), notGreater, fail,
			get, handle, Const(buf), Const(size), Call(head), Const(0), notGreater, differs(buf, '2'), or, fail,
			Loop(get, handle, Const(buf), Const(size), Call(read), Const(0), greater, branchIf, 0),
			get, handle, Call(closeRequest),
			get, remaining, Const(1), subtract, tee, remaining, branchIf, 0),
		Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

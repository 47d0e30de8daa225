package wasihttp

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// HostExchangeImport is the Python engine's form of HostCallImport. Python code cannot address linear memory, so it
// passes whole frames as lists.
const HostExchangeImport = hostCallInterface + ".exchange"

// exchangeHostCallFrames implements exchange(request frame) and returns the reply frame.
func exchangeHostCallFrames(c *Call, p []uint64) {
	putList(c, p[2], c.hostCallState().session.Call(c.Room(c.mod, uint32(p[0]), uint32(p[1]))))
}

// isCollectionDue implements instance.crowded().
func isCollectionDue(c *Call, _ *hostcall.Call) (any, error) {
	return c.config.IsCollectionDue != nil && c.config.IsCollectionDue(), nil
}

// requestHead implements http.head(), which replaces seven calls of wasi:http. It returns lines with the method, the
// scheme, the authority and the target, followed by one line each for the lowercase name and the value of every header.
func requestHead(c *Call, _ *hostcall.Call) (any, error) {
	r, scheme := c.Request, "\nhttp\n"
	if isSecure(r) {
		scheme = "\nhttps\n"
	}
	b := make([]byte, 0, 1024)
	b = append(b, r.Method+scheme+r.Host+"\n"+origin.RequestTarget(r.URL)...)
	return appendHeaderLines(b, requestHeader(r)), nil
}

func appendHeaderLines(b []byte, header http.Header) []byte {
	names := make([]string, 0, len(header))
	for name := range header {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		for _, value := range header[name] {
			b = append(append(b, '\n'), strings.ToLower(name)...)
			b = append(append(b, '\n'), strings.ReplaceAll(value, "\n", " ")...)
		}
	}
	return b
}

// The flags of http.send.
const (
	sendFinish  = 1 << iota // the response is complete
	sendRelease             // the client does not wait for the work that follows, as with http.linger(true)
)

// sendResponsePart implements http.send(head, data, flags). The head is empty except in the first call. It consists of
// a line with the status, and one line each for the name and the value of every header.
func sendResponsePart(c *Call, call *hostcall.Call) (any, error) {
	head, data, flags := call.String(0), call.Bytes(1), call.Int(2)
	if c.Phase == abi.Starting { // a warm-up request has no client
		return nil, nil
	}
	c.databaseFiles.BeforeOutput()
	if head != "" {
		if err := c.setResponseHead(strings.Split(head, "\n")); err != nil {
			return nil, err
		}
	}
	if c.responseBody == nil || c.responseBody.finished {
		c.Trap("the response has not begun or is already complete")
	}
	if len(data) > 0 {
		var err error
		c.Await(func() { err = c.Answer.Write(data) })
		c.Must(err)
	}
	c.responseBody.finished = flags&sendFinish != 0
	if flags&sendRelease != 0 {
		c.releaseClient(c.responseBody.finished)
	}
	return nil, nil
}

// setResponseHead begins the response. It changes nothing if a header is invalid, so the program can still send another.
func (c *Call) setResponseHead(lines []string) error {
	if c.responseSet {
		c.Trap("the handler sent more than one response")
	}
	fields := slices.Collect(slices.Chunk(lines[1:], 2))
	for _, f := range fields {
		if len(f) < 2 || !abi.Token(f[0]) || strings.ContainsAny(f[1], "\r\x00") {
			return hostcall.Errorf(hostcall.CodeType, "invalid character in the header %.40q", f[0])
		}
	}
	status, _ := strconv.Atoi(lines[0]) // 0 is rejected as a status
	c.Must(c.Answer.SetStatus(status))
	for _, f := range fields {
		if !isConnectionHeader(f[0]) {
			c.Must(c.Answer.Header().Add(f[0], f[1]))
		}
	}
	c.responseSet, c.responseBody = true, &outgoingBody{wroteBytes: true}
	return nil
}

// immortalRefCount is _Py_IMMORTAL_INITIAL_REFCNT of a 32-bit CPython 3.14.
const immortalRefCount = 5 << 28

// immortalizeObjects implements start.immortalize(objects, types), whose arguments are the addresses of two lists. It
// marks the objects that have one of the types as immortal (PEP 683), which Python code cannot do. The interpreter does
// not update the reference count of such an object, so using it does not dirty its page.
func immortalizeObjects(c *Call, call *hostcall.Call) (any, error) {
	const maxTypes = 4096
	objects, list := c.pythonListItems(call, 0), c.pythonListItems(call, 1)
	types := map[uint32]bool{}
	for ; len(list) > 0 && len(types) < maxTypes; list = list[4:] {
		types[littleEndian.Uint32(list)] = true
	}
	for ; len(objects) > 0; objects = objects[4:] {
		header := c.Room(c.mod, littleEndian.Uint32(objects), 8) // ob_refcnt and ob_type
		if littleEndian.Uint32(header) < immortalRefCount && types[littleEndian.Uint32(header[4:])] {
			littleEndian.PutUint32(header, immortalRefCount)
		}
	}
	return nil, nil
}

// pythonListItems returns the array of addresses in the PyListObject whose address is argument i.
func (c *Call) pythonListItems(call *hostcall.Call, i int) []byte {
	const sizeOffset, itemsOffset, fuelPerItem = 8, 12, 32
	list := uint64(call.Int(i))
	items := c.Room(c.mod, uint32(c.getUint32(list+itemsOffset)), 4*uint32(c.getUint32(list+sizeOffset)))
	call.Charge(len(items) / 4 * fuelPerItem)
	return items
}

// socketsChanged implements sockets.changed(). Its event occurs when any wasi:sockets connection of the request has
// finished connecting, or has become readable or writable. The C library hides the pollables of its sockets, so an
// event loop waits for this event and then calls select.
func socketsChanged(c *Call, call *hostcall.Call) (any, error) {
	call.Charge(len(c.handles))
	var before []socketState
	for _, r := range c.handles {
		if s, ok := r.(*tcpSocket); ok && s.socket != nil {
			before = append(before, stateOfSocket(s.socket))
		}
	}
	wake := make(<-chan struct{})
	if len(before) > 0 {
		wake = before[0].socket.Wake() // All sockets of a request share this channel.
	}
	return hostcall.Event(func() <-chan struct{} {
		if slices.ContainsFunc(before, func(s socketState) bool { return s != stateOfSocket(s.socket) }) {
			return nil
		}
		return wake
	}), nil
}

type socketState struct {
	socket                              *tcp.Socket
	connectFinished, readable, writable bool
}

func stateOfSocket(s *tcp.Socket) socketState {
	state := socketState{socket: s}
	state.connectFinished, _ = s.Settled()
	_, state.readable = s.Readable()
	_, state.writable = s.Writable()
	return state
}

package errorpages

import (
	"encoding/binary"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// secret is a part of every failure. Scripted components can fail only with this text.
const secret = wasmtest.ScriptText

// guest is a function, and the ways in which it fails. It is a module, a project in testdata, or else testdata/container.
type guest struct {
	name     string
	module   []byte
	project  string
	settings string // lines of the manifest
	need     func(testing.TB)
	failures []failure
}

// failure is a request that fails with the secret. Except in a module, the path follows the secret.
type failure struct {
	path   string
	status int // what a visitor gets, or one of the constants below
	shown  audience
}

const (
	brokenOff = -1 // the response is aborted, or is an error if it had not begun
	socket    = -2 // the failure follows a WebSocket message
	anyError  = -3
)

// audience says where the author finds the secret.
type audience int

const (
	inLogs   audience = iota
	inTail            // and in the logs
	inInvoke          // and in both of the above
)

var (
	workerFailures = []failure{
		{"/throw", 500, inTail},
		{"/stream", brokenOff, inLogs},
		{"/late", brokenOff, inLogs},
		{"/service", 500, inTail},
		{"/rpc", 500, inTail},
		{"/socket", socket, inLogs},
		{"/object/throw", 500, inTail},
		{"/object/constructor", 500, inTail},
		{"/object/abort", 500, inTail},
		{"/object/socket", socket, inLogs},
		{"/object/socket-abort", socket, inLogs},
	}
	goFailures     = []failure{{"/late", brokenOff, inLogs}, {"/socket", socket, inLogs}, {"/panic", 502, inInvoke}, {"/fatal", 502, inLogs}}
	pythonFailures = []failure{{"/raise", 500, inTail}, {"/late", brokenOff, inLogs}, {"/socket", socket, inLogs}}
)

const single = `isolation = "single"`

var guests = []guest{
	{name: "http-wasm", module: panickingHandler(), failures: []failure{{"/", 502, inInvoke}}},
	{name: "cgi-exit", module: cgiProgram(2, 1), failures: []failure{{"/", 502, inInvoke}}},
	{name: "cgi-header", module: cgiProgram(1, 0), failures: []failure{{"/", 502, inInvoke}}},
	{name: "wasi2", module: wasmtest.WASI2Script(wasmtest.Fail), failures: []failure{{"/", 500, inInvoke}}},
	{name: "wasi3", module: wasmtest.WASI3Script(wasmtest.Fail), failures: []failure{{"/", 500, inInvoke}}},

	{name: "go", project: "go", settings: `isolation = "request"`, need: need.Long, failures: goFailures},
	{name: "go-server", project: "go", need: need.Long, failures: goFailures},
	{name: "go-single", project: "go", settings: single, need: need.Long, failures: goFailures},
	{name: "go-lambda", project: "golambda", need: need.Long, failures: []failure{{"/error", 502, inLogs}, {"/late", brokenOff, inLogs}}},

	{name: "javascript", project: "worker", need: need.Long, failures: workerFailures},
	{name: "javascript-single", project: "worker", settings: single, need: need.Long, failures: workerFailures},
	{name: "javascript-lambda", project: "jslambda", need: need.Long, failures: []failure{{"/throw", 500, inTail}, {"/late", brokenOff, inLogs}}},
	{name: "v8", project: "worker", settings: `runtime = "v8"`, need: needV8, failures: workerFailures},

	{name: "python", project: "python", need: need.Long, failures: pythonFailures},
	{name: "python-single", project: "python", settings: single, need: need.Long, failures: pythonFailures},
	{name: "python-lambda", project: "pylambda", need: need.Long, failures: []failure{{"/raise", 500, inTail}}},

	{name: "container", need: needContainers, failures: []failure{
		{"/garbage", 502, inInvoke},
		{"/late", brokenOff, inLogs},
		{"/start", anyError, inLogs}, // no instance starts after it
	}},
	{name: "container-lambda", settings: `container.protocol = "lambda"`, need: needContainers, failures: []failure{
		{"/error", 500, inTail},
		{"/prelude", 502, inInvoke},
		{"/late", brokenOff, inLogs},
		{"/start", anyError, inLogs},
	}},
}

func needContainers(t testing.TB) {
	need.Long(t)
	sandboxtest.Need(t)
}

func needV8(t testing.TB) {
	needContainers(t)
	need.Tool(t, "workerd")
}

// panickingHandler returns an http-wasm handler that logs a panic and traps.
func panickingHandler() []byte {
	const message, levelError, unreachable = "panic: " + secret, 2, 0x00
	var m wasmtest.Module
	log := m.Import("http_handler", "log", "iii:")
	m.Memory(1, 0)
	m.Data(0, message)
	m.Export("handle_request", 0, m.Func(":I", 0,
		wasmtest.Const(levelError), wasmtest.Const(0), wasmtest.Const(len(message)), wasmtest.Call(log), unreachable))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// cgiProgram returns a program that writes the secret to a file descriptor and exits.
func cgiProgram(fd, exitCode int) []byte {
	const text, vectorAt, resultAt, textAt, drop = "no key " + secret + "\n\n", 0, 8, 16, 0x1a
	var m wasmtest.Module
	write := m.Import("wasi_snapshot_preview1", "fd_write", "iiii:i")
	exit := m.Import("wasi_snapshot_preview1", "proc_exit", "i:")
	m.Memory(1, 0)
	m.Data(vectorAt, string(binary.LittleEndian.AppendUint32([]byte{textAt, 0, 0, 0}, uint32(len(text)))))
	m.Data(textAt, text)
	m.Export("_start", 0, m.Func(":", 0,
		wasmtest.Const(fd), wasmtest.Const(vectorAt), wasmtest.Const(1), wasmtest.Const(resultAt), wasmtest.Call(write), drop,
		wasmtest.Const(exitCode), wasmtest.Call(exit)))
	return m.Bytes()
}

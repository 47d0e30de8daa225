package wasmtest

import "time"

// Step is an action of a scripted HTTP handler, which can be built for WASI 0.2 and for 0.3.
type Step int

// The steps. Respond, Write and Finish make a whole response.
const (
	Respond Step = iota // sends the status 200
	Write               // writes ScriptText to the body
	Finish              // ends the body
	Fetch               // requests https://ScriptText and waits for the result
	Sleep               // waits for an hour
	Compute             // loops forever
	Crash               // traps
	Abandon             // gives up on the body: it drops it, or in WASI 0.3 writes an error in place of the trailers
	Fail                // returns an internal-error with the message ScriptText
)

// ScriptText is what Write writes.
const ScriptText = "script.example"

// Addresses in the memory of a script.
const (
	atResult  = 64  // the result of the last call
	atZeros   = 128 // ok(none)
	atError   = 160 // err(DNS-timeout), once its first byte is set
	atFirst   = 192 // handles that steps share
	atSecond  = 200
	atScratch = 208
	atStep    = 216
	atText    = 256
)

const (
	opDrop    = 0x1a
	textBytes = len(ScriptText)

	internalError = 38 // the case of error-code
)

// script builds a core module whose imports are declared by their use.
type script struct {
	Module
	uses    [][2]string
	indexes map[[2]string]int
}

// call returns the code of a call. An argument is an i32 constant or code.
func (s *script) call(iface, name, sig string, args ...any) (code []byte) {
	use := [2]string{iface, name}
	if _, ok := s.indexes[use]; !ok {
		s.indexes[use] = s.Import(iface, name, sig)
		s.uses = append(s.uses, use)
	}

	for _, arg := range args {
		if n, ok := arg.(int); ok {
			arg = Const(n)
		}
		code = Cat(code, arg)
	}
	return Cat(code, Call(s.indexes[use]))
}

func load32(at int) []byte                { return Cat(Const(at), 0x28, 2, 0) }
func store32(at int, value []byte) []byte { return Cat(Const(at), value, 0x36, 2, 0) }
func store64(at int, value []byte) []byte { return Cat(Const(at), value, 0x37, 3, 0) }

// WASI2Script returns a component of WASI 0.2 that takes the given steps.
func WASI2Script(steps ...Step) []byte {
	const types, body, stream = "wasi:http/types@0.2.0", atFirst, atSecond
	s := &script{indexes: map[[2]string]int{}}
	fields, returned, scratch := s.call(types, "[constructor]fields", ":i"), load32(atResult+4), load32(atScratch)
	block := s.call("wasi:io/poll@0.2.0", "[method]pollable.block", "i:")

	code := map[Step][]byte{
		Respond: Cat(
			store32(atScratch, s.call(types, "[constructor]outgoing-response", "i:i", fields)),
			s.call(types, "[method]outgoing-response.body", "ii:", scratch, atResult), store32(body, returned),
			s.call(types, "[method]outgoing-body.write", "ii:", load32(body), atResult), store32(stream, returned),
			s.call(types, "[static]response-outparam.set", "iiiiIiiii:", Cat(0x20, 1), 0, scratch, 0, Const64(0), 0, 0, 0, 0)),
		Write:  s.call("wasi:io/streams@0.2.0", "[method]output-stream.write", "iiii:", load32(stream), atText, textBytes, atResult),
		Finish: s.call(types, "[static]outgoing-body.finish", "iiii:", load32(body), 0, 0, atResult),
		Fetch: Cat(
			store32(atScratch, s.call(types, "[constructor]outgoing-request", "i:i", fields)),
			s.call(types, "[method]outgoing-request.set-authority", "iiii:i", scratch, 1, atText, textBytes), opDrop,
			s.call("wasi:http/outgoing-handler@0.2.0", "handle", "iiii:", scratch, 0, 0, atResult),
			s.call(types, "[method]future-incoming-response.subscribe", "i:i", load32(atResult+8)), block),
		Abandon: s.call(types, "[resource-drop]outgoing-body", "i:", load32(body)),
		Sleep:   Cat(s.call("wasi:clocks/monotonic-clock@0.2.0", "subscribe-duration", "I:i", Const64(int64(time.Hour))), block),
		Compute: Loop(Br(0)),
		Crash:   {0x00},
		Fail:    s.call(types, "[static]response-outparam.set", "iiiiIiiii:", Cat(0x20, 1), 1, internalError, 1, Const64(atText), textBytes, 0, 0, 0),
	}

	var handler []byte
	for _, step := range steps {
		handler = Cat(handler, code[step])
	}
	s.ImportMemory("env", "memory")
	s.Data(atText, ScriptText)
	s.Export("handle", 0, s.Func("ii:", 0, handler))
	return Component(&s.Module, s.uses...)
}

// WASI3Script returns a component of WASI 0.3 that takes one step in each call of its callback. It counts the steps in its
// memory, so it serves another request only after a reset.
func WASI3Script(steps ...Step) []byte {
	const exit, yield = 0, 1
	s := &script{indexes: map[[2]string]int{}}
	code := s.wasi3Steps()

	var callback []byte
	for i, step := range steps {
		ifDue := Cat(load32(atStep), Const(i), 0x46, 0x04, 0x40)
		callback = Cat(callback, ifDue, store32(atStep, Const(i+1)), code[step], Const(yield), 0x0f, 0x0b)
	}
	s.ImportMemory("env", "memory")
	s.Data(atText, ScriptText)
	s.Export("handle", 0, s.Func("i:i", 0, Const(yield)))
	s.Export("callback", 0, s.Func("iii:i", 0, callback, Const(exit)))
	return wrapComponent(&s.Module, true, s.uses)
}

func (s *script) wasi3Steps() map[Step][]byte {
	const types, stream, trailers = "wasi:http/types@0.3.0", atFirst, atSecond
	const ( // the encodings of built-in functions
		taskReturn, streamNew, streamWrite, streamDrop = "\x09\x00\x00\x00", "\x0e\x00", "\x10\x00\x00", "\x14\x00"
		futureNew, futureWrite, setNew, join           = "\x15\x00", "\x17\x00\x00", "\x1f", "\x23"
	)
	fields, returned, scratch := s.call(types, "[constructor]fields", ":i"), load32(atResult), load32(atScratch)
	future := s.call(builtins, futureNew, ":I")

	// await returns WAIT from the callback, with a new set that holds the subtask of an asynchronous call.
	await := func(call []byte) []byte {
		return Cat(store32(atScratch, s.call(builtins, setNew, ":i")),
			s.call(builtins, join, "ii:", Cat(call, Const(4), 0x76), scratch),
			scratch, Const(4), 0x74, Const(2), 0x72, 0x0f)
	}

	return map[Step][]byte{
		Respond: Cat(
			store64(stream, s.call(builtins, streamNew, ":I")), store64(trailers, future),
			s.call(types, "[static]response.new", "iiiii:", fields, 1, load32(stream), load32(trailers), atResult),
			s.call(builtins, taskReturn, "iiiIiiii:", 0, returned, 0, Const64(0), 0, 0, 0, 0)),
		Fail:  s.call(builtins, taskReturn, "iiiIiiii:", 1, internalError, 1, Const64(atText), textBytes, 0, 0, 0),
		Write: Cat(s.call(builtins, streamWrite, "iii:i", load32(stream+4), atText, textBytes), opDrop),
		Finish: Cat(
			s.call(builtins, streamDrop, "i:", load32(stream+4)),
			s.call(builtins, futureWrite, "ii:i", load32(trailers+4), atZeros), opDrop),
		Fetch: Cat(
			store64(atScratch, future),
			s.call(types, "[static]request.new", "iiiiiii:", fields, 0, 0, scratch, 0, 0, atResult),
			s.call(types, "[method]request.set-authority", "iiii:i", returned, 1, atText, textBytes), opDrop,
			await(s.call("wasi:http/client@0.3.0", "[async]send", "ii:i", returned, atResult))),
		Abandon: Cat(store32(atError, Const(1)), s.call(builtins, futureWrite, "ii:i", load32(trailers+4), atError), opDrop),
		Sleep:   await(s.call("wasi:clocks/monotonic-clock@0.3.0", "[async]wait-for", "I:i", Const64(int64(time.Hour)))),
		Compute: Loop(Br(0)),
		Crash:   {0x00},
	}
}

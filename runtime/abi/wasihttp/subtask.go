package wasihttp

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// A guest imports an async function of WIT in either of two forms. The synchronous form blocks like any other function.
// The asynchronous form stores its result in memory and returns one of these states, with a subtask unless it has returned.
const (
	subtaskStarting = 0 // the guest must keep the parameters in its memory
	subtaskStarted  = 1
	subtaskReturned = 2
	subtaskCanceled = 4
)

// maxAsyncParams is the number of flattened parameters above which the asynchronous form takes them from memory.
const maxAsyncParams = 4

var subtaskFunctions = []hostFunction{
	cancelFunction("subtask.cancel", subtask, subtaskCanceled),
	{"subtask.drop", "i:", func(c *Call, p []uint64) { c.takeWaitable(p[0], subtask) }},
}

// concurrentFunction returns both forms of a function during which the guest can do other work. The operation that start
// returns must complete with subtaskReturned.
func concurrentFunction(name, params string, start func(c *Call, p []uint64) operation) []hostFunction {
	return []hostFunction{
		{name, params + ":", func(c *Call, p []uint64) { c.runSubtask(start(c, p)) }},
		{component.AsyncPrefix + name, params + ":i", func(c *Call, p []uint64) { p[0] = c.startSubtask(start(c, p)) }},
	}
}

func (c *Call) runSubtask(op operation) {
	w := &waitable{kind: subtask}
	w.start(c, op)
	c.await(w.poll, true)
}

func (c *Call) startSubtask(op operation) (status uint64) {
	return c.addSubtask(op)<<4 | subtaskStarted
}

func (c *Call) addSubtask(op operation) (handle uint64) {
	w := &waitable{kind: subtask}
	w.start(c, op)
	return c.addWaitable(w)
}

// returnWhen returns the operation of a subtask that stores its result with put.
func returnWhen(ready pollable, put func()) operation {
	return operation{ready: ready, complete: func() uint64 {
		put()
		return subtaskReturned
	}}
}

// asyncFunctions returns the given synchronous forms, and for each an asynchronous form that runs to completion. Their
// parameters must consist of 32-bit and 64-bit values.
func asyncFunctions(functions ...hostFunction) []hostFunction {
	both := slices.Clone(functions)
	for _, f := range functions {
		both = append(both, asyncForm(f, ""))
	}
	return both
}

// asyncForm adapts a function that either has a return pointer, or returns a bool or a 64-bit integer. layout describes
// its parameters for loadParams, and may be empty if the signature does.
func asyncForm(f hostFunction, layout string) hostFunction {
	params, result, _ := strings.Cut(f.sig, ":")
	if result == "" {
		params = params[:len(params)-1]
	}
	if layout == "" {
		layout = params
	}
	inMemory := len(params) > maxAsyncParams
	if inMemory {
		params = "i"
	}

	run := func(c *Call, p []uint64) {
		args, resultAt := p, p[len(params)]
		if inMemory {
			args = append(c.loadParams(p[0], layout), resultAt)
		}

		f.run(c, args)
		switch result {
		case "i":
			c.putUint8(resultAt, byte(args[0]))
		case "I":
			c.putUint64(resultAt, args[0])
		}
	}

	return hostFunction{component.AsyncPrefix + f.name, params + "i:i", func(c *Call, p []uint64) {
		// The call blocks all of the guest's tasks. Background work must let the one that writes the body go first.
		if isBodyDue := c.responseSet && !c.responseEnded() && !c.Answer.Sent(); isBodyDue {
			args := slices.Clone(p)
			p[0] = c.addSubtask(returnWhen(alwaysReady, func() { run(c, args) }))<<4 | subtaskStarting
			return
		}

		run(c, p)
		p[0] = subtaskReturned
	}}
}

// loadParams flattens parameters that are in memory. In layout, b, h, i and I are naturally aligned integers of 1, 2, 4
// and 8 bytes.
func (c *Call) loadParams(at uint64, layout string) []uint64 {
	params := make([]uint64, 0, len(layout)+1)
	offset := uint64(0)
	for _, letter := range layout {
		size := uint64(1) << strings.IndexRune("bhiI", letter)
		offset = (offset + size - 1) &^ (size - 1)

		var value [8]byte
		copy(value[:], c.Room(c.mod, uint32(at+offset), uint32(size)))
		params = append(params, littleEndian.Uint64(value[:]))
		offset += size
	}
	return params
}

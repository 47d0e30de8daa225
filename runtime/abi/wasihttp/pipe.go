package wasihttp

import (
	"io"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// pipe is a stream or future that the guest writes. It has no buffer: the reader copies from the guest's memory while a
// write is pending.
type pipe struct {
	reader, writer         *waitable
	readerGone, writerGone bool
	at, n                  uint64 // the address and the number of the elements of the pending write

	// These matter only if the guest is also the reader.
	elementSize int  // in bytes, or unknownSize
	hasTrailers bool // it is the future with the trailers of a body
}

const unknownSize = -1

// Results of a read or write. For a stream, the bits above the lowest four count the copied elements.
const (
	copyCompleted = 0
	copyDropped   = 1
	copyCanceled  = 2
	copyBlocked   = 0xffff_ffff

	maxCopyElements = 1<<28 - 1
)

func copied(n uint64) (result uint64) { return n<<4 | copyCompleted }

// pipeFunctions returns the built-in functions of streams or of futures.
func pipeFunctions(name, copySig string, reader, writer waitableKind) []hostFunction {
	constructor := func(elementSize int) func(*Call, []uint64) {
		return func(c *Call, p []uint64) {
			s := &pipe{elementSize: elementSize}
			s.reader, s.writer = &waitable{kind: reader, source: s}, &waitable{kind: writer, pipe: s}
			p[0] = c.addWaitable(s.reader) | c.addWaitable(s.writer)<<32
		}
	}

	functions := []hostFunction{
		{name + ".new", ":I", constructor(unknownSize)},
		{name + ".read", copySig, func(c *Call, p []uint64) { copyElements(c, p, reader, true) }},
		{name + ".write", copySig, func(c *Call, p []uint64) { copyElements(c, p, writer, true) }},
		{component.AsyncPrefix + name + ".read", copySig, func(c *Call, p []uint64) { copyElements(c, p, reader, false) }},
		{component.AsyncPrefix + name + ".write", copySig, func(c *Call, p []uint64) { copyElements(c, p, writer, false) }},
		cancelFunction(name+".cancel-read", reader, copyCanceled),
		cancelFunction(name+".cancel-write", writer, copyCanceled),
		{name + ".drop-readable", "i:", func(c *Call, p []uint64) { c.takeWaitable(p[0], reader).source.close(c) }},
		{name + ".drop-writable", "i:", func(c *Call, p []uint64) {
			c.takeWaitable(p[0], writer).pipe.writerGone = true
			c.advanceJobs() // This may end the response, which must not wait for the guest's next call.
		}},
	}
	for _, size := range []int{0, 1, 2, 4, 8} {
		functions = append(functions, hostFunction{component.NumberedBuiltin(name+".new", size), ":I", constructor(size)})
	}
	return functions
}

// copyElements implements read and write (end, address, and for a stream the number of elements).
func copyElements(c *Call, p []uint64, kind waitableKind, block bool) {
	w, at, n := c.getIdleWaitable(p[0], kind), p[1], uint64(1)
	if kind == streamReader || kind == streamWriter {
		n = min(p[2], maxCopyElements)
	}

	if w.pipe != nil {
		w.pipe.startWrite(c, at, n)
	} else {
		w.start(c, operation{ready: w.source.ready, complete: func() uint64 { return w.source.copyTo(c, at, n) }})
	}

	p[0] = copyBlocked
	if c.await(w.poll, block) {
		p[0] = w.takeResult()
	}
}

// startWrite offers elements. The write ends when the reader accepts some or is dropped.
func (p *pipe) startWrite(c *Call, at, n uint64) {
	p.at, p.n = at, n
	p.writer.start(c, operation{
		ready:    func() pollEvent { return readyIf(p.readerGone) },
		complete: func() uint64 { return copyDropped },
	})

	// If the guest is already reading, the write must not block. Rust wakes its tasks this way.
	if n == 0 && p.reader.pending != nil {
		p.accept(0)
	}
	p.reader.poll(c)
}

func (p *pipe) isOffering() bool { return p.writer.pending != nil }
func (p *pipe) ready() pollEvent { return readyIf(p.isOffering() || p.writerGone) }
func (p *pipe) close(*Call)      { p.readerGone = true }

// accept completes the pending write, of which n elements were taken. It returns the result for both ends.
func (p *pipe) accept(n uint64) (result uint64) {
	if p.writer.kind == futureWriter {
		n = 0
	}
	p.writer.finish(copied(n))
	return copied(n)
}

// read lets the host read a stream of bytes. The result is valid until the guest runs again.
func (p *pipe) read(c *Call, n int) ([]byte, error) {
	if !p.isOffering() {
		return nil, io.EOF
	}
	b := c.Read(c.mod, uint32(p.at), uint32(min(p.n, uint64(n))))
	p.accept(uint64(len(b)))
	return b, nil
}

// takeValue lets the host read a future, and returns the address of its value.
func (p *pipe) takeValue(c *Call) (at uint64) {
	if !p.isOffering() {
		c.Trap("a future was dropped before it had a value")
	}
	p.accept(1)
	return p.at
}

// copyTo serves a guest that reads what it writes itself.
func (p *pipe) copyTo(c *Call, at, n uint64) uint64 {
	switch {
	case p.hasTrailers:
		trailer, err := c.takeTrailers(p)
		c.putTrailers(at, trailer, err)
		return copyCompleted
	case !p.isOffering():
		return copyDropped
	case p.elementSize == unknownSize:
		c.Trap("a component can read its own stream or future only if the elements are numbers")
	case n == 0: // The guest only asks whether there is data.
		return copied(0)
	}

	n = min(n, p.n)
	c.Write(c.mod, uint32(at), c.Room(c.mod, uint32(p.at), uint32(n)*uint32(p.elementSize)))
	return p.accept(n)
}

package object

import (
	"bufio"
	"io"
	"sync"
	"time"
)

const readBufferBytes = 32 << 10

// inbound reads the frames from another node, and notes when it last heard from it.
type inbound struct {
	body      io.Reader // the main stream
	assembler *assembler

	mu      sync.Mutex // guards heardAt
	heardAt time.Time
}

func newInbound(body io.Reader, to receiver) *inbound {
	return &inbound{body: body, assembler: newAssembler(to), heardAt: time.Now()}
}

func (in *inbound) silence() time.Duration {
	in.mu.Lock()
	defer in.mu.Unlock()
	return time.Since(in.heardAt)
}

// deliver passes on the frames of the main stream until it ends. The receiver learns no more from an error than from its end.
func (in *inbound) deliver() {
	for r := bufio.NewReaderSize(heardReader{in, in.body}, readBufferBytes); ; {
		f, err := readFrame(r)
		if err == nil {
			err = in.assembler.take(f)
		}
		if err != nil {
			in.assembler.endMain(err)
			return
		}
	}
}

// deliverParts passes on the parts of a bulk stream until it ends. It is the sender that ends the link if any may be lost.
func (in *inbound) deliverParts(body io.Reader) {
	in.assembler.countBulkStreams(1)
	defer in.assembler.countBulkStreams(-1)
	for r := bufio.NewReader(heardReader{in, body}); ; {
		f, err := readFrame(r)
		if err == nil && f.Kind == framePart {
			err = in.assembler.take(f)
		}
		if err != nil {
			return
		}
	}
}

// heardReader updates inbound.heardAt.
type heardReader struct {
	in   *inbound
	body io.Reader
}

func (r heardReader) Read(p []byte) (int, error) {
	n, err := r.body.Read(p)
	r.in.mu.Lock()
	defer r.in.mu.Unlock()
	r.in.heardAt = time.Now()
	return n, err
}

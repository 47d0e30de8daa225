package guest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"os"
	"slices"
	"sync"
	"syscall"
)

// A resident instance takes events from a mailbox in the host (package mailbox in the main module). It makes host
// calls by writing a request to one descriptor and reading the reply, and polls another for events.
const (
	callFD    = 0xfffe
	mailboxFD = 0xfffd
)

// The kinds of events. A Go guest hijacks its sockets, so it gets no others.
const (
	eventRequest  = 1
	eventBytes    = 3
	eventClose    = 4
	eventWritable = 6
	eventError    = 7
	eventStop     = 8

	eventKinds = 16
)

// The results of the operations that write.
const (
	streamClosed = 0
	streamFull   = 2
)

// The tags of the values in a host call, and the most bytes that one may write.
const (
	tagBool   = 1
	tagNumber = 2
	tagString = 3
	tagBytes  = 4
	tagError  = 6
	tagBits   = 3

	headerBytes   = 4 // A value begins with its size and its tag.
	maxChunkBytes = 64 << 10
)

// The host handles one call at a time. A call never waits, but an allocation in it may yield to the garbage collector, and
// so to any other goroutine.
var (
	callMu     sync.Mutex
	callBuffer []byte // holds the request, and then the reply
)

// callHost runs an operation and returns the payload of its reply.
func callHost(values ...any) ([]byte, error) {
	callMu.Lock()
	defer callMu.Unlock()

	b := callBuffer[:0]
	header := func(tag, size int) []byte { return binary.LittleEndian.AppendUint32(b, uint32(size<<tagBits|tag)) }
	for _, v := range values {
		switch v := v.(type) {
		case string:
			b = append(header(tagString, len(v)), v...)
		case []byte:
			b = append(header(tagBytes, len(v)), v...)
		case int:
			b = binary.LittleEndian.AppendUint64(header(tagNumber, 8), math.Float64bits(float64(v)))
		case bool:
			b = append(header(tagBool, 1), 0)
			if v {
				b[len(b)-1] = 1
			}
		}
	}
	callBuffer = b
	if err := transfer(syscall.Write, b); err != nil {
		return nil, err
	}
	return readReply()
}

// readReply needs only one read if the reply fits into callBuffer.
func readReply() ([]byte, error) {
	b := callBuffer[:cap(callBuffer)]
	received, err := syscall.Read(callFD, b)
	if err != nil {
		return nil, err
	}

	sizeAndTag := binary.LittleEndian.Uint32(b)
	size := headerBytes + int(sizeAndTag>>tagBits)
	if received < size {
		b = slices.Grow(b[:received], size-received)
		callBuffer = b
		if err := transfer(syscall.Read, b[received:size]); err != nil {
			return nil, err
		}
	}

	reply := b[headerBytes:size]
	if sizeAndTag%(1<<tagBits) == tagError {
		return nil, errors.New("guest: " + string(reply))
	}
	return bytes.Clone(reply), nil
}

func transfer(move func(int, []byte) (int, error), b []byte) error {
	for len(b) > 0 {
		n, err := move(callFD, b)
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// callHostForNumber runs an operation that returns a number.
func callHostForNumber(values ...any) (int, error) {
	reply, err := callHost(values...)
	if err != nil {
		return 0, err
	}
	return int(math.Float64frombits(binary.LittleEndian.Uint64(reply))), nil
}

// takeEvents calls deliver for each event, forever. It waits in the network poller before each one, so that the
// goroutines which the previous event has woken run first, and other connections are not starved.
func takeEvents(deliver func(kind, handle int, data []byte)) {
	mailbox, err := os.NewFile(mailboxFD, "mailbox").SyscallConn()
	woken := false
	waitOnce := func(uintptr) bool { woken = !woken; return !woken }
	for err == nil {
		var event int
		var data []byte
		if err = mailbox.Read(waitOnce); err == nil {
			event, err = callHostForNumber("mailbox.next")
		}
		if err == nil && event != 0 {
			data, err = callHost("mailbox.data")
			deliver(event%eventKinds, event/eventKinds, data)
		}
	}
	panic(err)
}

package pagefile

import (
	"bufio"
	"bytes"
	"testing"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

func FuzzFrames(f *testing.F) {
	f.Add(appendFrame(nil, request{Op: opBegin, Begin: beginning{Write: true, History: 1, Version: 2}}))
	f.Add(appendFrame(bytes.Clone(heartbeat), request{Op: opWrite, Number: 1, Data: []byte("page")}))
	f.Add(appendFrame(nil, replyOf(pagedb.ErrBusy)))
	f.Add(appendFrame(nil, reply{Code: 99, Message: "unknown", Numbers: []uint32{1}, Changed: []uint32{2}}))
	f.Fuzz(func(t *testing.T, stream []byte) {
		decodeTwice[request](t, stream)
		if r := decodeTwice[reply](t, stream); (r.err() != nil) != (r.Message != "") {
			t.Errorf("the reply %+v has the error %v", r, r.err())
		}
	})
}

// decodeTwice returns the first message of a stream, and checks that it survives being sent again.
func decodeTwice[M any](t *testing.T, stream []byte) (message M) {
	if readFrame(bufio.NewReader(bytes.NewReader(stream)), &message, func() {}) != nil {
		return message
	}
	var again M
	frame := appendFrame(nil, message)
	err := readFrame(bufio.NewReader(bytes.NewReader(frame)), &again, func() {})
	if err != nil || !bytes.Equal(appendFrame(nil, again), frame) {
		t.Errorf("%+v became %+v, with the error %v", message, again, err)
	}
	return message
}

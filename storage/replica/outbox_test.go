package replica

import (
	"bytes"
	"io"
	"testing"
	"testing/iotest"
)

func TestQueueYieldsSmallAndLargeEnvelopesInOrder(t *testing.T) {
	var q queue
	var want []byte
	for i, size := range []int{largePayloadBytes, 0, 1, largePayloadBytes - 1, 3 * largePayloadBytes, largePayloadBytes, 5, largePayloadBytes} {
		// The spare capacity would show if the queue appended to a payload.
		backing := bytes.Repeat([]byte{byte(i)}, size+64)
		e := &envelope{kind: kindRaft, name: testName, term: uint64(i), payload: backing[:size]}
		q.add(e)
		want = e.appendTo(want)
		t.Cleanup(func() {
			if bytes.Count(backing, []byte{byte(i)}) != len(backing) {
				t.Errorf("the buffer of payload %d has changed", i)
			}
		})
	}
	if q.size != len(want) {
		t.Errorf("the queue counts %d bytes, want %d", q.size, len(want))
	}
	if got, err := io.ReadAll(iotest.HalfReader(&q.parts)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the %d bytes read differ from the %d queued: %v", len(got), len(want), err)
	}
}

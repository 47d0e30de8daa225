package display

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTransferLogsOccasionalLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		transfer := NewProgress(&log).StartTransfer("sending", 1000)
		for range 40 {
			time.Sleep(time.Second)
			transfer.Write(make([]byte, 10))
		}

		want := "sending: 150 B of 1000 B, 10 B/s, 1m25s left\nsending: 300 B of 1000 B, 10 B/s, 1m10s left\n"
		if log.String() != want {
			t.Errorf("got %q, want %q", &log, want)
		}
	})
}

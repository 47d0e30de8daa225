package hostcall

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestResidentSessionClosesOnlyAbandonedCompressionStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, warnings := newGuest(t), 0
		g.host.OnOpen, g.host.Warn = func(bool) {}, func(string) { warnings++ }
		open := func() any { return g.send(frameOf(t, "codec.compress", formatGzip, object{}, nil)) }
		read := func(handle any) any { return g.send(frameOf(t, "codec.read", handle)) }

		used, abandoned := open(), open()
		for i := range 2 * maxOpenResources {
			time.Sleep(time.Second)
			if err, failed := open().(error); failed {
				t.Fatalf("stream %d: %v", i, err)
			}
			if err, failed := read(used).(error); failed {
				t.Fatalf("the stream in use: %v", err)
			}
		}
		if _, failed := read(abandoned).(error); !failed || warnings == 0 {
			t.Errorf("the abandoned stream was not closed with an error and a warning (%d warnings)", warnings)
		}
	})
}

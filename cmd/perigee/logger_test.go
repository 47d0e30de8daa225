package main

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/configs"
)

func TestLoggerKeepsOnlyLastValueOfRepeatedAttribute(t *testing.T) {
	var out bytes.Buffer
	log := newLogger(&out, configs.Node{LogFormat: "json"}).With("node", "fra-1").With("node", "fra-1", "function", "a")
	log.Info("m", "function", "b", "err", 1, "err", 2)
	_, line, _ := bytes.Cut(out.Bytes(), []byte(`"msg"`))
	if want := `:"m","node":"fra-1","function":"b","err":2}` + "\n"; string(line) != want {
		t.Errorf("%s, want %s", line, want)
	}
	out.Reset()
	log.WithGroup("g").Info("m", "node", "wdc-1")
	if !bytes.Contains(out.Bytes(), []byte(`"node":"fra-1","function":"a","g":{"node":"wdc-1"}}`)) {
		t.Errorf("in a group: %s", out.Bytes())
	}
}

func TestStalledLogReaderBlocksNobodyAndMissesOnlyGuestLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		log, flush := newQueuedLogger(writer, configs.Node{})
		const lines = 3000
		for range lines {
			log.With("function", "chatty").Info("guest", "line", strings.Repeat("x", 4000))
			synctest.Wait()
		}
		log.Info("stopped")
		flush() // gives up

		read := make(chan string)
		time.AfterFunc(time.Second, func() {
			all, _ := io.ReadAll(reader)
			read <- string(all)
		})
		flush()
		writer.Close()
		guests, rest, found := strings.Cut(<-read, "msg=stopped\n")
		want := fmt.Sprintf("too slow\" lines=%d\n", lines-strings.Count(guests, "msg=guest"))
		if !found || !strings.HasSuffix(rest, want) {
			t.Errorf("found the last line: %v; it is followed by %.200q, want %q", found, rest, want)
		}
	})
}

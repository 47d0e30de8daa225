package logs

import (
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime"
)

func line(function string, i int, text string) runtime.Line {
	return runtime.Line{Time: time.Unix(int64(i), 0), Function: function, Request: strconv.Itoa(i), Text: text}
}

func readAll(r *lineReader) (ids []string, missed uint64) {
	for {
		list, m, _ := r.read(7)
		missed += m
		if len(list) == 0 {
			return ids, missed
		}
		for _, l := range list {
			ids = append(ids, l.Request)
		}
	}
}

func TestBufferedLinesAreBounded(t *testing.T) {
	l := NewLines()
	for i := range 3 * maxLinesPerFunction {
		l.Keep(line("f", i, "x"))
	}
	r := l.newReader("f", time.Time{})
	ids, _ := readAll(r)
	if len(ids) != maxLinesPerFunction || ids[0] != strconv.Itoa(2*maxLinesPerFunction) {
		t.Errorf("%d lines are kept, the first is %s", len(ids), ids[0])
	}
	r.close()
	for i := range 300 {
		l.Keep(line("g", i, strings.Repeat("x", 4096)))
	}
	if b := l.buffers["g"].bytes; b > maxBytesPerFunction || b < maxBytesPerFunction-8192 {
		t.Errorf("%d bytes of long lines are kept", b)
	}
	sum := 0
	for _, r := range l.buffers {
		for i := range r.lines {
			sum += lineSize(&r.lines[i])
		}
	}
	if sum != l.bytes {
		t.Errorf("%d bytes are kept, %d are counted", sum, l.bytes)
	}
}

// TestFullLogBufferDropsLinesOfLongestIdleFunctionFirst exceeds the node's memory limit for log lines.
func TestFullLogBufferDropsLinesOfLongestIdleFunctionFirst(t *testing.T) {
	l := NewLines()
	l.maxBytes = 10 * (lineOverheadBytes + 1)
	followed := l.newReader("f3", time.Time{})
	for i := range 20 {
		l.Keep(line("f"+strconv.Itoa(i), i, "x"))
	}
	var names []string
	for name := range l.buffers {
		names = append(names, name)
	}
	slices.Sort(names)
	if want := "[f10 f11 f12 f13 f14 f15 f16 f17 f18 f19 f3]"; fmt.Sprint(names) != want || l.bytes != l.maxBytes {
		t.Errorf("kept %v with %d bytes, want %s", names, l.bytes, want)
	}
	if ids, missed := readAll(followed); len(ids) != 0 || missed != 1 {
		t.Errorf("the follower got %v and missed %d", ids, missed)
	}
	l.Keep(line("f3", 21, "x"))
	if ids, missed := readAll(followed); fmt.Sprint(ids) != "[21]" || missed != 0 {
		t.Errorf("the follower got %v and missed %d", ids, missed)
	}
	followed.close()
	for i := range 20 {
		l.Keep(line("g"+strconv.Itoa(i), i, "x"))
	}
	if l.buffers["f3"] != nil || len(l.buffers) != 10 {
		t.Errorf("%d functions are kept", len(l.buffers))
	}
}

func TestReaderResumesAndCountsMissedLines(t *testing.T) {
	l := NewLines()
	for i := range 10 {
		l.Keep(line("f", i, "x"))
	}
	r := l.newReader("f", time.Unix(7, 0))
	if ids, _ := readAll(r); fmt.Sprint(ids) != "[7 8 9]" {
		t.Errorf("since 7: %v", ids)
	}
	_, _, wake := r.read(1)
	select {
	case <-wake:
		t.Error("it is woken, and nothing has come")
	default:
	}
	l.Keep(line("f", 10, "x"))
	<-wake
	if ids, missed := readAll(r); fmt.Sprint(ids) != "[10]" || missed != 0 {
		t.Errorf("after it was woken: %v, %d missed", ids, missed)
	}
	// The reader falls behind.
	for i := range maxLinesPerFunction + 5 {
		l.Keep(line("f", 100+i, "x"))
	}
	if ids, missed := readAll(r); len(ids) != maxLinesPerFunction || ids[0] != "105" || missed != 5 {
		t.Errorf("%d lines from %s, %d missed", len(ids), ids[0], missed)
	}
	r.close()
	none := l.newReader("g", time.Time{})
	none.close()
	if l.buffers["g"] != nil {
		t.Error("a function that said nothing is remembered")
	}
}

func TestCrashLineIsSanitizedAndTruncated(t *testing.T) {
	l := NewLines()
	l.Crashed("f", "a1", "id", &runtime.GuestError{Kind: runtime.GuestTrap, Detail: "at\x1b[2J\n" + strings.Repeat("x", 10_000)})
	r := l.newReader("f", time.Time{})
	defer r.close()
	list, _, _ := r.read(1)
	if len(list) != 1 || !strings.HasPrefix(list[0].Text, "request failed: trap: at·[2J·x") || len(list[0].Text) > 5000 {
		t.Errorf("got %.100q", list)
	}
}

func TestLogMergerBuffersLimitedNumberOfLines(t *testing.T) {
	const maxMergedLines = 100
	m := logMerger{limit: maxMergedLines}
	for i := range 3 * maxMergedLines {
		m.add([]admin.LogEvent{{Node: "a", Line: &admin.LogLine{Time: time.Unix(int64(3*maxMergedLines-i), 0)}}})
	}
	m.add([]admin.LogEvent{{Node: "b", Missed: 3}, {Node: "b", CaughtUp: true}})
	events := m.sorted()
	if len(events) != maxMergedLines+2 || events[0].Missed != 3 || events[1].Missed != 2*maxMergedLines {
		t.Fatalf("%d events, %+v, %+v", len(events), events[0], events[1])
	}
	lines := events[2:]
	if !slices.IsSortedFunc(lines, func(a, b admin.LogEvent) int { return a.Line.Time.Compare(b.Line.Time) }) || lines[0].Line.Time.Unix() != 2*maxMergedLines+1 {
		t.Errorf("the first line is of %v", lines[0].Line.Time)
	}
}

func TestCrashReachesNodeLogWithItsTrace(t *testing.T) {
	var out strings.Builder
	l := NewLines()
	l.NodeLog = slog.New(slog.NewTextHandler(&out, nil))
	l.CrashedInTrace("0af7", "f", "a1", "7", &runtime.GuestError{Kind: runtime.GuestDeadline})

	if want := `msg=guest function=f revision=a1 id=7 trace=0af7 line="request failed: deadline"`; !strings.Contains(out.String(), want) {
		t.Errorf("got %q, want %q", out.String(), want)
	}
	if line := l.buffers["f"].lines[0]; line.Trace != "0af7" {
		t.Errorf("the buffer has %+v", line)
	}
}

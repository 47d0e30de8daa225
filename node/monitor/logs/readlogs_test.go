package logs

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

var errEnough = errors.New("enough")

// The slow reader must not block writers.
func TestSlowReaderIsToldOfMissedLines(t *testing.T) {
	s := alone()
	for i := range 10 {
		s.lines.Keep(line("f", i, "x"))
	}
	got, missed, first := 0, uint64(0), true
	err := s.localLogs(t.Context(), Query{Function: "f", last: admin.DefaultLastLines, follow: true}, func(events []admin.LogEvent) error {
		for _, e := range events {
			missed += e.Missed
			if e.Line != nil {
				got++
			}
		}
		if first {
			first = false
			for i := range maxLinesPerFunction + 100 { // written while this reader is busy
				s.lines.Keep(line("f", 10+i, "x"))
			}
		}
		if got+int(missed) == maxLinesPerFunction+110 {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) || missed != 100 {
		t.Errorf("%v: got %d lines and missed %d", err, got, missed)
	}
	if s.followingClients.Load() != 0 || s.lines.buffers["f"].readers != 0 {
		t.Error("the reader is not forgotten")
	}
}

func TestLogFollowersAboveLimitAreRefused(t *testing.T) {
	s := alone()
	s.followingClients.Store(maxFollowingClients)
	err := s.localLogs(t.Context(), Query{Function: "f", follow: true}, func([]admin.LogEvent) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "try again later") || s.followingClients.Load() != maxFollowingClients {
		t.Errorf("%v, %d followers", err, s.followingClients.Load())
	}
	if err := s.localLogs(t.Context(), Query{Function: "f"}, func([]admin.LogEvent) error { return nil }); err != nil {
		t.Errorf("one that does not follow: %v", err)
	}
}

func TestFollowSendsHeartbeatsUntilCancelled(t *testing.T) {
	t.Parallel() // the test mostly waits
	s := alone()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	beats := 0
	err := s.localLogs(ctx, Query{Function: "f", follow: true}, func(events []admin.LogEvent) error {
		if len(events) == 0 {
			beats++
			cancel()
		}
		return nil
	})
	if err != nil || beats != 1 {
		t.Errorf("%v, %d signs of life", err, beats)
	}
}

func TestLogQueryRoundTripsAndInvalidParametersAreRejected(t *testing.T) {
	for query, ok := range map[string]bool{
		"": true, "since=1": true, "since=-1": true, "follow=1": true, "until=5&host=a.example&text=x&request=7&last=5": true,
		"last=0": false, "last=5001": false, "host=*.example": false, "since=soon": false, "since=99999999999999999999": false,
	} {
		r := httptest.NewRequest(http.MethodGet, "/logs/f?"+query, nil)
		r.SetPathValue("function", "f")
		q, err := ParseQuery(r)
		if (err == nil) != ok {
			t.Errorf("%q: %+v, %v", query, q, err)
		}
		if ok {
			again := httptest.NewRequest(http.MethodGet, q.path(), nil)
			again.SetPathValue("function", "f")
			if back, err := ParseQuery(again); err != nil || back.search != q.search || back.last != q.last || back.follow != q.follow {
				t.Errorf("%q becomes %q: %+v, %v", query, q.path(), back, err)
			}
		}
	}
	r := httptest.NewRequest(http.MethodGet, "/logs/x", nil)
	r.SetPathValue("function", "../usage")
	if _, err := ParseQuery(r); err == nil {
		t.Error("a path is taken for a function")
	}
}

// alone returns the log service of a node without peers.
func alone() *Logs { return New(NewLines(), perigee.NodeClaims{ID: "fra-1", Region: "fra"}, nil, nil) }

package logs

import (
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/runtime"
)

// withArchive is like alone, and keeps the lines of the function f in a directory.
func withArchive(dir string) *Logs {
	s := alone()
	view := &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"f": {Live: &perigee.Revision{}}}}}
	s.lines.Archive.Store(traffic.NewArchive(traffic.ArchiveConfig{
		Dir:        dir,
		MaxBytes:   512 << 20,
		Self:       s.self,
		View:       func() *perigee.View { return view },
		Room:       func() int64 { return math.MaxInt32 },
		HandedOver: func() bool { return false },
		Logger:     slog.New(slog.DiscardHandler),
	}))
	return s
}

// search returns the lines of any node, and its warning.
func search(t testing.TB, s *Logs, node perigee.NodeID, search admin.Search) (lines []*admin.LogLine, warning string) {
	t.Helper()
	q := Query{Function: "f", search: search, last: admin.MaxLastLines}
	err := s.readLogs(t.Context(), &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: node}}, q, func(events []admin.LogEvent) error {
		for _, e := range events {
			if e.Line != nil {
				lines = append(lines, e.Line)
			} else if e.Kept != nil {
				warning = e.Kept.Warning
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return lines, warning
}

func TestEachLineIsReturnedOnceFromMemoryOrDisk(t *testing.T) {
	const count = 3 * maxLinesPerFunction
	s, now := withArchive(t.TempDir()), time.Now()
	for i := range count {
		s.lines.Keep(runtime.Line{Time: now.Add(time.Duration(i / 3)), Function: "f", Text: "equal"})
	}
	if lines, _ := search(t, s, "fra-1", admin.Search{}); len(lines) != count {
		t.Errorf("got %d lines, want %d", len(lines), count)
	}
}

func TestLinesHaveTheHostOfTheirRequestAndCanBeForgotten(t *testing.T) {
	s := alone()
	s.lines.Begin("a1", "Acme.example:8443", "")
	s.lines.Begin("b1", "other.example", "")
	for i := range 2 * finishedPerShard {
		s.lines.Begin(fmt.Sprint(i, "1"), "busy.example", "")
		s.lines.End(fmt.Sprint(i, "1"))
	}
	s.lines.End("a1")
	for _, id := range []string{"a1", "b1", ""} {
		s.lines.Keep(runtime.Line{Time: time.Now(), Function: "f", Request: id, Text: "x"})
	}
	if lines, _ := search(t, s, "fra-1", admin.Search{Host: "acme.example"}); len(lines) != 1 || lines[0].Request != "a1" {
		t.Errorf("got %+v", lines)
	}
	if n := len(s.lines.hosts.shard("1").hosts); n > finishedPerShard+1 {
		t.Errorf("%d hosts are remembered", n)
	}

	s.lines.Forget(func(l *runtime.Line) bool { return l.Host == "acme.example" })
	if lines, _ := search(t, s, "fra-1", admin.Search{}); len(lines) != 2 || lines[0].Host != "other.example" {
		t.Errorf("left %+v", lines)
	}
}

// earlierRelease responds as a node that ignores the search.
type earlierRelease struct{}

func (earlierRelease) RoundTrip(*http.Request) (*http.Response, error) {
	body := `{"line":{"text":"wanted"}}` + "\n" + `{"line":{"text":"other"}}` + "\n" + `{"caught_up":true}` + "\n"
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestNodeOfEarlierReleaseIsNamedAndFiltered(t *testing.T) {
	s := alone()
	s.controlTransport = func(perigee.NodeID) http.RoundTripper { return earlierRelease{} }
	if lines, warning := search(t, s, "wdc-1", admin.Search{Text: "want"}); len(lines) != 1 || !strings.Contains(warning, "earlier release") {
		t.Errorf("got %+v and %q", lines, warning)
	}
}

type builtinRegions struct{ cluster }

func (builtinRegions) View() *perigee.View {
	return &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}}
}

func TestLinesOfATenantsRequestPassOnlyThroughItsJurisdiction(t *testing.T) {
	dir := t.TempDir()
	s := withArchive(dir)
	s.lines.Begin("a1", "acme.example", "")
	s.lines.End("a1")
	s.lines.Begin("a1", "acme.example", "eu27") // replayed on the same node
	s.lines.Begin("b1", "bell.example", "")
	for _, id := range []string{"a1", "b1"} {
		s.lines.Keep(runtime.Line{Time: time.Now(), Function: "f", Request: id, Text: "x"})
	}
	s.lines.Crashed("f", "", "a1", &runtime.GuestError{Kind: runtime.GuestTrap})

	for _, s := range []*Logs{s, withArchive(dir)} { // the second has only the files
		s.gossip = builtinRegions{}
		for relay, want := range map[perigee.Region]string{"ams": "a1 b1 a1", "syd": "notice b1"} {
			var got []string
			q := Query{Function: "f", last: 10, relay: perigee.NodeClaims{Region: relay}}
			err := s.localLogs(t.Context(), q, func(events []admin.LogEvent) error {
				for _, e := range events {
					if e.Line != nil {
						got = append(got, e.Line.Request)
					} else if e.Omitted != "" {
						got = append(got, "notice")
					}
				}
				return nil
			})
			if err != nil || strings.Join(got, " ") != want {
				t.Errorf("through %s: got %v, %v, want %s", relay, got, err, want)
			}
		}
	}
}

func TestQueryForAPeriodReturnsMoreLinesByDefault(t *testing.T) {
	for query, want := range map[string]int{"": admin.DefaultLastLines, "since=1": admin.MaxLastLines, "since=1&last=7": 7} {
		r := httptest.NewRequest("GET", "/?"+query, nil)
		r.SetPathValue("function", "f")
		if q, err := ParseQuery(r); q.last != want || err != nil {
			t.Errorf("%q: got %d, %v, want %d", query, q.last, err, want)
		}
	}
}

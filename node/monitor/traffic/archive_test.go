package traffic

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
)

// testArchive belongs to a node in Frankfurt, with the functions shop and blog.
type testArchive struct {
	*Archive
	t          testing.TB
	desired    *perigee.Desired
	room       int64
	handedOver bool
}

func newTestArchive(t testing.TB, dir string, maxBytes int64) *testArchive {
	functions := map[string]*perigee.Function{"shop": {Live: &perigee.Revision{}}, "blog": {Live: &perigee.Revision{}}}
	a := &testArchive{t: t, room: math.MaxInt32, desired: &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: functions}}
	a.Archive = NewArchive(ArchiveConfig{
		Dir:        dir,
		MaxBytes:   maxBytes,
		Self:       perigee.NodeClaims{ID: "fra-1", Region: "fra"},
		View:       func() *perigee.View { return &perigee.View{Desired: a.desired} },
		Room:       func() int64 { return a.room },
		HandedOver: func() bool { return a.handedOver },
		Logger:     slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	return a
}

func (a *testArchive) log(function, text string) {
	a.Add(Series{Function: function, Kind: KindLines}, &Entry{Time: time.Now(), Host: function + ".example", Fields: []string{text, ""}})
}

func (a *testArchive) find(function string, last int, s admin.Search) (texts []string, kept *admin.Kept) {
	a.t.Helper()
	found, kept, err := a.Search(a.t.Context(), &ArchiveQuery{Search: s, Function: function, Last: last, Series: func(Series) bool { return true }})
	if err != nil {
		a.t.Fatal(err)
	}
	for _, f := range found {
		texts = append(texts, f.Fields[0])
	}
	return texts, kept
}

func (a *testArchive) expect(want ...string) {
	a.t.Helper()
	if got, _ := a.find("", 100, admin.Search{}); !slices.Equal(got, want) {
		a.t.Errorf("got %q, want %q", got, want)
	}
}

// stored returns the contents of all files.
func (a *testArchive) stored() (all []byte) {
	a.t.Helper()
	err := filepath.WalkDir(a.cfg.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		all = append(all, content...)
		return err
	})
	if err != nil {
		a.t.Fatal(err)
	}
	return all
}

// service returns a Service whose keys may see only the function of the same name.
func (a *testArchive) service() *Service {
	recorder := NewRecorder()
	recorder.Archive = a.Archive
	return New(Config{
		Self:      a.cfg.Self,
		Recorder:  recorder,
		View:      a.cfg.View,
		Upgrading: never,
		Access: func(_ context.Context, key perigee.KeyID) (func(string) error, error) {
			return func(function string) error {
				if function != string(key) {
					return fs.ErrPermission
				}
				return nil
			}, nil
		},
	})
}

func everything(t testing.TB, q admin.TailQuery) requestQuery {
	filter, err := NewFilter(q)
	if err != nil {
		t.Fatal(err)
	}
	return requestQuery{filter: filter, allows: func(*request) bool { return true }}
}

func TestArchiveSearchReturnsLatestMatchesOfAllHours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, start := newTestArchive(t, t.TempDir(), 1<<30), time.Now()
		for i := range 20 {
			a.log([]string{"shop", "blog"}[i%2], fmt.Sprint("Größe ", i))
			a.flush()
			time.Sleep(25 * time.Minute)
		}

		for want, search := range map[string]admin.Search{
			"[Größe 17 Größe 18 Größe 19]": {},
			"[Größe 14 Größe 16 Größe 18]": {Host: "SHOP.example"},
			"[Größe 2]":                    {Text: "gRÖße 2"},
			"[Größe 2 Größe 3]":            {Since: start.Add(50 * time.Minute), Until: start.Add(100 * time.Minute)},
			"[]":                           {Request: "7"},
		} {
			if got, kept := a.find("", 3, search); fmt.Sprint(got) != want || !kept.Since.Equal(start) || kept.Warning != "" {
				t.Errorf("%+v: got %v and %+v, want %s", search, got, kept, want)
			}
		}
	})
}

// Only what is in the files survives a kill -9.
func TestArchiveWritesEverySecondAndWhenItStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTestArchive(t, t.TempDir(), 1<<30)
		ctx, stop := context.WithCancel(t.Context())
		go a.Run(ctx)
		a.log("shop", "first")
		synctest.Sleep(time.Second)
		newTestArchive(t, a.cfg.Dir, 1<<30).expect("first")

		a.log("shop", "last")
		stop()
		synctest.Wait()
		newTestArchive(t, a.cfg.Dir, 1<<30).expect("first", "last")
	})
}

func TestTwoProcessesShareTheArchiveDuringAnUpgrade(t *testing.T) {
	previous := newTestArchive(t, t.TempDir(), 1<<30)
	next := newTestArchive(t, previous.cfg.Dir, 1<<30)
	previous.log("shop", "before")
	previous.flush()

	previous.handedOver = true
	delete(previous.desired.Functions, "blog") // it was deployed after the handover
	next.log("blog", "new process")
	next.flush()
	previous.log("shop", "draining")
	previous.flush()
	previous.Free(0)
	if got, _ := next.find("", 10, admin.Search{}); len(got) != 3 {
		t.Errorf("got %q", got)
	}
}

func TestTornSegmentLosesOnlyItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTestArchive(t, t.TempDir(), 1<<30)
		a.log("shop", "whole")
		a.log("shop", "torn")
		a.flush()
		g := a.current[Series{Function: "shop", Kind: KindLines}]
		if err := os.Truncate(g.path, g.size-1); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Second)
		restarted := newTestArchive(t, a.cfg.Dir, 1<<30)
		restarted.log("shop", "later")
		restarted.expect("whole", "later")
	})
}

func TestArchiveDeletesByAgeOnlyWithTrustedClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTestArchive(t, t.TempDir(), 1<<30)
		a.cfg.Clock = &clustertime.Clock{}
		for _, text := range []string{"old", "almost old"} {
			a.log("shop", text)
			a.flush()
			time.Sleep(2 * time.Hour)
		}
		time.Sleep(archiveRetention - 2*time.Hour)

		a.Free(0)
		a.expect("old", "almost old")
		a.cfg.Clock.Set(clustertime.Trusted, 0, time.Now())
		a.Free(0)
		a.expect("almost old")
	})
}

func TestNoiseDisplacesOnlyItself(t *testing.T) {
	const limit = 1 << 20
	a := newTestArchive(t, t.TempDir(), limit)
	s := a.service()
	a.log("blog", "quiet")
	s.cfg.Recorder.Observe(request{Function: "shop", Path: "/failed", Started: time.Now(), Status: 500, Outcome: reqctx.Failed})
	refusal := &edgeproxy.RequestFailure{Refused: true}
	for i := range 3 * maxRecentRequests {
		a.log("shop", strings.Repeat("x", 200))
		s.cfg.Recorder.Observe(request{Function: "shop", Started: time.Now(), Status: 429, Failure: refusal})
		if i%100 == 0 {
			a.flush()
		}
	}

	for _, text := range []string{"quiet", "/failed"} {
		if got, _ := a.find("", 10, admin.Search{Text: text}); len(got) != 1 {
			t.Errorf("%s: got %q", text, got)
		}
	}
	if size := len(a.stored()); size > limit || size < limit/2 {
		t.Errorf("the files have %d bytes", size)
	}
}

func TestArchiveGivesWayOnShortDiskAndCanBeTurnedOff(t *testing.T) {
	a := newTestArchive(t, t.TempDir(), 1<<30)
	a.log("shop", "before")
	a.flush()
	a.room = -1 << 20
	a.log("shop", "without room")
	if got, kept := a.find("shop", 10, admin.Search{}); got != nil || len(a.stored()) > 0 || !strings.HasPrefix(kept.Warning, "1 records were not saved") {
		t.Errorf("got %q and %+v", got, kept)
	}

	a.room = 1 << 20
	a.log("shop", "after")
	if got, kept := a.find("shop", 10, admin.Search{}); len(got) != 1 || !strings.HasPrefix(kept.Warning, "1 records were not saved") {
		t.Errorf("with room: got %q and %+v", got, kept)
	}

	off := newTestArchive(t, a.cfg.Dir, -1)
	off.Free(0)
	off.log("shop", "off")
	off.flush()
	if _, kept := off.find("shop", 10, admin.Search{}); len(a.stored()) > 0 || !strings.Contains(kept.Warning, "log_size") {
		t.Errorf("stored %q with %+v", a.stored(), kept)
	}
}

func TestStalledDiskDelaysNoWriterAndDropsAreReported(t *testing.T) {
	const lines = 10_000
	a := newTestArchive(t, t.TempDir(), 1<<30)
	a.diskMu.Lock()
	for range lines {
		a.log("shop", strings.Repeat("x", 1000))
	}
	a.log("blog", "quiet")
	if a.queuedBytes > maxQueuedBytes {
		t.Errorf("%d bytes are queued", a.queuedBytes)
	}
	a.diskMu.Unlock()

	if got, kept := a.find("blog", 10, admin.Search{}); len(got) != 1 || kept.Warning != "" {
		t.Errorf("the quiet function has %q and %+v", got, kept)
	}
	got, kept := newTestArchive(t, a.cfg.Dir, 1<<30).find("shop", lines, admin.Search{})
	if len(got) == 0 || !strings.HasPrefix(kept.Warning, strconv.Itoa(lines-len(got))+" records were not saved") {
		t.Errorf("got %d lines and %+v", len(got), kept)
	}
}

func TestArchiveStoresOnlyWhatThisNodeMayShow(t *testing.T) {
	a := newTestArchive(t, t.TempDir(), 1<<30)
	expectStored := func(text string, want bool) {
		t.Helper()
		a.flush()
		a.Free(0)
		if bytes.Contains(a.stored(), []byte(text)) != want {
			t.Errorf("%s: want stored = %v", text, want)
		}
	}
	for _, within := range []string{"eu27", "us"} {
		a.Add(Series{Function: "shop", Kind: "failed", Within: within}, &Entry{Time: time.Now(), Fields: []string{"object in " + within, ""}})
	}
	a.flush()
	if bytes.Contains(a.stored(), []byte("object in us")) {
		t.Error("an entry was written outside its jurisdiction")
	}
	expectStored("object in eu27", true)

	a.desired.Functions["shop"].Placement = &perigee.Policy{Residency: []string{"wdc"}}
	expectStored("object in eu27", false)

	a.log("blog", "first owner")
	expectStored("first owner", true)
	a.desired.Functions["blog"].Timeline = []perigee.Deployment{{At: time.Now().Add(time.Millisecond)}}
	expectStored("first owner", false)

	a.desired.Functions["blog"].Timeline = nil
	a.log("blog", "second owner")
	expectStored("second owner", true)
	delete(a.desired.Functions, "blog")
	expectStored("second owner", false)
}

func TestKeptRequestHasEveryFieldThatTheLiveViewShows(t *testing.T) {
	s := New(Config{})
	for _, failure := range []*edgeproxy.RequestFailure{nil, {}, {Refused: true, Cause: "a", Message: "b"}, {Exception: true, Rule: "c", Remedy: "d"}} {
		r := request{
			ID: "1", Started: time.Unix(5, 6), Duration: time.Second, Function: "shop", Method: "GET", Host: "h", Path: "/p",
			Status: 502, Bytes: 7, Outcome: reqctx.Canceled, Trigger: "cron", Caller: "blog", Region: "ams", Node: "ams-1",
			Revision: "r", Placement: "nearest", ColdStart: failure == nil, CacheHit: failure != nil, Failure: failure, StoredTiming: "t",
			Entry: "syd", EntryNode: "syd-1",
		}
		var back request
		eachEntry(entryOf(&r).appendTo(nil), func(e *Entry) { back = requestOf(Series{Function: "shop"}, e) })
		if !reflect.DeepEqual(back, r) || !reflect.DeepEqual(s.describe(&back), s.describe(&r)) {
			t.Errorf("got %+v, want %+v", back, r)
		}
	}
}

// Later releases must read this record.
func TestEntryFormatIsStable(t *testing.T) {
	r := request{ID: "1", Started: time.Unix(0, 5), Host: "h", Method: "GET", Path: "/p", Status: 500, Outcome: reqctx.Failed, Failure: &edgeproxy.RequestFailure{Exception: true, Message: "m"}}
	want := "\x05\x01h\x011\x02/p\x01m\x03GET\x03500\x010\x010\x06failed\x02fx" + strings.Repeat("\x00", 10)
	if got := (&decoder{rest: entryOf(&r).appendTo(nil)}).record(); string(got) != want+"\x00\x00" {
		t.Errorf("got %q, want %q and two empty fields", got, want)
	}

	var e Entry // fields that were appended may be missing
	if !e.decode([]byte(want)) || !reflect.DeepEqual(requestOf(Series{}, &e), r) {
		t.Errorf("read %+v", e)
	}
}

func TestKeptRequestsObeyScopeAndJurisdiction(t *testing.T) {
	a := newTestArchive(t, t.TempDir(), 1<<30)
	first := a.service()
	for i, r := range []request{
		{Function: "shop", Path: "/quick"},
		{Function: "shop", Path: "/slow", Duration: slowRequest},
		{Function: "shop", Path: "/object", Within: "eu27", Outcome: reqctx.Failed},
		{Function: "blog", Path: "/failed", Outcome: reqctx.Failed},
	} {
		r.Started = time.Now().Add(time.Duration(i-10) * time.Second)
		first.cfg.Recorder.Observe(r)
	}

	restarted, outside := a.service(), perigee.NodeClaims{ID: "wdc-1", Region: "wdc"}
	for _, c := range []struct {
		service *Service
		key     perigee.KeyID
		relay   perigee.NodeClaims
		want    string
	}{
		{first, "", a.cfg.Self, "/quick /slow /object /failed "},
		{first, "blog", a.cfg.Self, "/failed "},
		{restarted, "", a.cfg.Self, "/slow /object /failed "},
		{restarted, "shop", outside, "/slow omitted "},
	} {
		got := ""
		err := c.service.localTail(t.Context(), everything(t, admin.TailQuery{Last: 10}).filter, c.key, c.relay, func(events []admin.TailEvent) error {
			for _, e := range events {
				if e.Request != nil {
					got += e.Request.Path + " "
				} else if e.Omitted != "" {
					got += "omitted "
				}
			}
			return nil
		})
		if err != nil || got != c.want {
			t.Errorf("key %q through %s: got %q, %v, want %q", c.key, c.relay.ID, got, err, c.want)
		}
	}
}

func TestEraseObeysScopeAndLeavesNoBytes(t *testing.T) {
	a := newTestArchive(t, t.TempDir(), 1<<30)
	s := a.service()
	for _, r := range []request{{Function: "shop", Host: "acme.example"}, {Function: "shop", Host: "other.example"}, {Function: "blog", Host: "acme.example"}} {
		r.Started, r.Outcome, r.Path = time.Now(), reqctx.Failed, "/"+r.Function+"/"+r.Host
		s.cfg.Recorder.Observe(r)
	}
	s.cfg.Recorder.flush()
	a.flush()
	if err := appendToFile(a.current[Series{Function: "shop", Kind: "failed"}].path, 0, []byte("\x7f/shop/acme.example")); err != nil {
		t.Fatal(err)
	}

	n, err := s.serveNodeErase(t.Context(), a.cfg.Self, map[string][]string{"host": {"acme.example"}, "key": {"shop"}})
	if n != 1 || err != nil || bytes.Contains(a.stored(), []byte("/shop/acme")) {
		t.Errorf("erased %d with error %v, and left %q", n, err, a.stored())
	}
	if left, _, _ := s.backlog(t.Context(), everything(t, admin.TailQuery{Last: 10}), nil); len(left) != 2 {
		t.Errorf("left %+v", left)
	}

	segments, _ := a.segmentsOf("") // one was rewritten, and one was not
	for _, g := range segments {
		for _, path := range []string{g.path, filepath.Dir(g.path)} {
			if info, err := os.Stat(path); err != nil || (info.Mode().Perm()&0o077 != 0 && runtime.GOOS != "windows") {
				t.Errorf("other users can read %s: %v", path, err)
			}
		}
	}
}

func FuzzEntries(f *testing.F) {
	f.Add(entryOf(&request{ID: "1", Path: "/", Failure: &edgeproxy.RequestFailure{}}).appendTo(nil))
	f.Add([]byte("\x05\x01h\x011\x02/p\x01m"))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, content := range [][]byte{data, appendRecord(nil, data)} { // the latter passes the checksum
			size := eachEntry(content, func(e *Entry) {
				e.matches(&admin.Search{Text: "x"})
				New(Config{}).describe(new(requestOf(Series{}, e)))

				var back Entry
				if !back.decode((&decoder{rest: e.appendTo(nil)}).record()) || back.ID != e.ID || !slices.Equal(back.Fields, e.Fields) {
					t.Errorf("%+v becomes %+v", e, back)
				}
			})
			if size > len(content) {
				t.Errorf("read %d of %d bytes", size, len(content))
			}
		}
	})
}

func TestRequestOfATenantIsCountedByItsGatewayAndKeptByItsWorker(t *testing.T) {
	a := newTestArchive(t, t.TempDir(), 1<<30)
	r := a.service().cfg.Recorder
	for _, s := range []request{
		{ID: "ran", Withheld: true, Node: "wdc-1", Failure: &edgeproxy.RequestFailure{Exception: true}},
		{ID: "refused", Withheld: true, Failure: &edgeproxy.RequestFailure{Refused: true}},
		{ID: "forwarded", Path: "/forwarded", Within: "eu27", EntryNode: "syd-1"},
		{ID: "own", Path: "/own", Within: "eu27"},
	} {
		s.Function, s.Method, s.Outcome, s.Status, s.Started = "shop", "GET", reqctx.Failed, 500, time.Now()
		r.Observe(s)
		r.flush()
	}

	a.expect("/forwarded", "/own")
	shown, _ := r.search(func(*request) bool { return true }, 10, nil)
	if len(shown) != 3 || shown[0].ID != "refused" {
		t.Errorf("the live view has %+v", shown)
	}
	if report := r.symptoms([]string{"shop"}); report.Symptoms["shop"] != 3 || strings.Contains(fmt.Sprintf("%+v", report), "/own") {
		t.Errorf("counted %+v", report)
	}
}

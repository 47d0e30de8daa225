package history

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/admin"
)

const day = 24 * time.Hour

var start = time.Now().UTC()

func newJournal(t *testing.T) *Journal {
	return New(vfs.OS{}, filepath.Join(t.TempDir(), FileName), slog.New(slog.DiscardHandler))
}

func reopen(t *testing.T, j *Journal) *Journal {
	t.Helper()
	if err := j.save(); err != nil {
		t.Fatal(err)
	}
	return New(j.fs, j.path, j.log)
}

func change(target string, key perigee.KeyID, age time.Duration) admin.Change {
	return admin.Change{ID: record.ID([]byte(target)), Time: start.Add(-age), Key: key, Action: admin.ActionSecretSet, Function: "shop", Target: target}
}

// targets lists the targets of the changes that match q, newest first.
func targets(j *Journal, q admin.HistoryQuery) string {
	var list []string
	for _, c := range j.Query(q, func(*admin.Change) bool { return true }).Changes {
		list = append(list, c.Target)
	}
	return strings.Join(list, " ")
}

func expect(t *testing.T, j *Journal, want string) {
	t.Helper()
	if got := targets(j, admin.HistoryQuery{}); got != want {
		t.Fatalf("the journal has %q, want %q", got, want)
	}
}

func TestQueryFiltersByFunctionTimeAndLimit(t *testing.T) {
	j := newJournal(t)
	for _, age := range []int{2, 0, 3, 1, 2} {
		j.Add(change(fmt.Sprint(age), "k", time.Duration(age)*day))
	}
	for want, q := range map[string]admin.HistoryQuery{
		"0 1 2 3": {Function: "shop"},
		"":        {Function: "blog"},
		"0 1":     {Limit: 2},
		"2 3":     {Since: start.Add(-3 * day), Until: start.Add(-day)},
	} {
		if got := targets(j, q); got != want {
			t.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
	for limit, want := range map[int]bool{3: true, 4: false} {
		if got := j.Query(admin.HistoryQuery{Limit: limit}, func(*admin.Change) bool { return true }).More; got != want {
			t.Errorf("limit %d: More = %v", limit, got)
		}
	}
}

func TestChangesExpireAfterRetention(t *testing.T) {
	j := newJournal(t)
	j.Add(change("expired", "k", Retention+day))
	j.Add(change("kept", "k", Retention-day))
	expect(t, j, "kept expired") // age is measured from the newest change
	j.Add(change("future", "k", -10*Retention))
	expect(t, j, "future kept")
	expect(t, reopen(t, j), "future kept")
}

func TestManyChangesByOneKeyDoNotEvictHistoryOfOtherKeys(t *testing.T) {
	j := newJournal(t)
	j.maxChanges = 4
	j.Add(change("person", "k1", 30*day))
	for age := 20; age > 0; age-- {
		j.Add(change(fmt.Sprint(age), "k2", time.Duration(age)*time.Second))
		if err := j.save(); err != nil {
			t.Fatal(err)
		}
	}
	expect(t, j, "1 2 3 person")
	if b, err := os.ReadFile(j.path); err != nil || bytes.Count(b, []byte("\n")) > 5 {
		t.Errorf("the file was not compacted: %v\n%s", err, b)
	}
}

func TestDamagedLinesAreSkipped(t *testing.T) {
	j := newJournal(t)
	for age, target := range []string{"first", "second", "third"} {
		j.Add(change(target, "k", time.Duration(3-age)*day))
	}
	b := bytes.Replace(j.Export(), []byte("first"), []byte("forst"), 1)
	if err := os.WriteFile(j.path, b[:len(b)-5], 0o600); err != nil {
		t.Fatal(err)
	}
	j = New(j.fs, j.path, j.log)
	j.Add(change("fourth", "k", 0))
	expect(t, reopen(t, j), "fourth second")
}

// inProcess sends requests directly to a handler and counts them.
type inProcess struct {
	http.ServeMux
	requests int
}

func (p *inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	p.requests++
	w := httptest.NewRecorder()
	p.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestCopyFromPeerFillsMissingEntries(t *testing.T) {
	mine, theirs, peer := newJournal(t), newJournal(t), &inProcess{}
	peer.HandleFunc("GET /history", theirs.ServeEntries)
	peer.HandleFunc("GET /history/days", theirs.ServeDays)
	partial := change("complete", "k", day)
	partial.Target = "partial"
	mine.enqueue(&entry{Change: partial, Partial: true})
	mine.Add(change("mine", "k", 0))
	theirs.Add(change("complete", "k", day))
	theirs.Add(change("missed", "k", 40*day))
	theirs.Add(change("\x1b[2J", "k", 41*day))
	if err := mine.copyFrom(t.Context(), peer); err != nil {
		t.Fatal(err)
	}
	expect(t, reopen(t, mine), "mine complete missed")

	peer.requests = 0
	if err := theirs.copyFrom(t.Context(), peer); err != nil || peer.requests != 1 {
		t.Errorf("equal journals took %d requests: %v", peer.requests, err)
	}
}

func TestHistoryDescribesDeploysRollbacksAndPlacementChanges(t *testing.T) {
	old, newer := &perigee.Revision{ID: "old", Created: start}, &perigee.Revision{ID: "new", Created: start.Add(time.Second)}
	live := func(rev *perigee.Revision, residency ...string) *gossip.Deployed {
		return &gossip.Deployed{Revision: rev, Placement: &perigee.Policy{Residency: residency}}
	}
	split := func(percent float64, residency ...string) *gossip.Deployed {
		d := live(old, residency...)
		d.Split = &perigee.Split{Candidate: newer, SplitSettings: perigee.SplitSettings{Percent: percent, MaxErrors: perigee.DefaultSplitMaxErrors}}
		return d
	}
	for _, c := range []struct {
		before, after *gossip.Deployed
		newRevision   bool
		want          string
	}{
		{&gossip.Deployed{}, live(old), true, "deployed shop old"},
		{nil, live(newer), true, "deployed shop new"},
		{live(old), live(newer, "eu"), true, "deployed shop new: new placement: residency eu"},
		{live(newer), live(old), false, "rolled back shop to old"},
		{live(old), live(newer), false, "promoted shop new"},
		{live(old, "eu"), live(old), false, "changed the placement of shop: no rules"},
		{live(old), split(10), true, "split the traffic of shop: 10% to new"},
		{split(10), split(50), false, "split the traffic of shop: 50% to new"},
		{split(10), split(10, "eu"), false, "changed the placement of shop: residency eu"},
		{split(10), live(newer), false, "promoted shop new"},
		{split(10), live(old), false, "rolled back shop to old: ended the traffic split with new"},
		{live(old), &gossip.Deployed{}, false, "removed shop"},
	} {
		e := describe(gossip.Applied{Payload: &record.Pointer{Function: "shop"}, Before: c.before, After: c.after, NewRevision: c.newRevision})
		if e.Description() != c.want || e.Partial != (c.before == nil) {
			t.Errorf("got %q (partial: %v), want %q", e.Description(), e.Partial, c.want)
		}
	}
}

func TestChangeWithControlCharactersIsRecordedSanitized(t *testing.T) {
	j := newJournal(t)
	j.Record([]gossip.Applied{{ID: record.ID(nil), Time: start, Payload: &record.Purge{PurgeMatch: perigee.PurgeMatch{Tag: "a\x1b[2Jb"}}}})
	if h := reopen(t, j).Query(admin.HistoryQuery{}, func(*admin.Change) bool { return true }); len(h.Changes) != 1 || h.Changes[0].Detail != "tag a\uFFFD[2Jb" {
		t.Errorf("%+v", h)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(encode([]*entry{{Change: change("a", "k", 0)}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		entries, _, err := decode(bytes.NewReader(b))
		if _, invalid, _ := decode(bytes.NewReader(encode(entries))); err != nil || invalid > 0 {
			t.Errorf("%d accepted entries do not survive encoding: %v", invalid, err)
		}
	})
}

package sqldb

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestManifestSelectsLocalReadsThatSeeTheRequestsWrites(t *testing.T) {
	w := newWorld(t, "fra", "ams", "cdg")
	w.AwaitMajority("shop")
	const count = "SELECT count(*) FROM t"
	request := func(function, database string) *request {
		m := shop
		m.Reads, m.SQL = function, map[string]perigee.Database{"main": {Reads: database}}
		r := w.requestOf(&m, "ams")
		group.SessionOf(r.ctx, m.Name).MarkSafe()
		return r
	}
	for _, local := range [][2]string{{"local", ""}, {"", "local"}} {
		poll.Until(t, "a local read", func() bool {
			_, resp := request(local[0], local[1]).run(count)
			return resp.Error == nil && !resp.Primary
		})
	}
	for _, exact := range [][2]string{{"local", "primary"}, {"", ""}} {
		if !request(exact[0], exact[1]).expect(count, "[[0]]").Primary {
			t.Errorf("%q: the read was local", exact)
		}
	}
	m := shop
	m.Reads = "local"
	if !w.requestOf(&m, "ams").expect(count, "[[0]]").Primary {
		t.Error("a request with an unsafe method has read locally")
	}
	deployed := request("local", "")
	group.SessionOf(deployed.ctx, "shop").RequireSince(time.Now().Add(time.Hour))
	if !deployed.expect(count, "[[0]]").Primary {
		t.Error("a copy that may lack the revision's migrations has answered")
	}
	for i := range 10 {
		r := request("local", "")
		if i == 0 { // the response begins before the commit
			w.nextProposal.Store(new(func() error { time.Sleep(slowCall + 100*time.Millisecond); return nil }))
		}
		r.expect(fmt.Sprintf("INSERT INTO t VALUES (%d)", i), "[]")
		if resp := r.expect(count, fmt.Sprintf("[[%d]]", i+1)); i == 0 && !resp.Primary {
			t.Error("a copy has answered after a write whose position is unknown")
		}
	}
	r := request("local", "")
	r.expect("BEGIN", "[]")
	if !r.expect(count, "[[10]]").Primary {
		t.Error("a transaction has read locally")
	}
}

func TestPlainD1QueryIsLocalOnlyInSafeRequests(t *testing.T) {
	for _, c := range []struct {
		reads, sql, fields string
		safe, want         bool
	}{
		{"local", "SELECT 1", "", true, true},
		{"", "SELECT 1", "", true, false},
		{"local", "SELECT 1", "", false, false},
		{"local", "DELETE FROM t", "", true, false},
		{"local", "SELECT 1", `"transaction": true,`, true, false},
		{"local", "SELECT 1", `"replica": false,`, true, false}, // withSession('first-primary')
		{"", "SELECT 1", `"replica": true,`, false, true},
	} {
		m := shop
		m.Source, m.Reads = "index.js", c.reads
		ctx := group.WithSession(t.Context(), m.Name, placement.StateCaller{}, false)
		if c.safe {
			group.SessionOf(ctx, m.Name).MarkSafe()
		}
		var r guestRequest
		err := decodeRequest(fmt.Appendf(nil, `{%s "statements": [{"sql": %q}]}`, c.fields, c.sql), &r)
		if got := (&Transport{manifest: &m}).mayReadLocally(ctx, "main", &r, r.Traits()); err != nil || got != c.want {
			t.Errorf("%+v: local is %t, %v", c, got, err)
		}
	}
}

func TestUpgradeMakesNoQueryStale(t *testing.T) {
	w := newWorld(t, "fra", "ams", "cdg")
	w.AwaitMajority("shop")
	readsCopy := func(release, source, ownKey string) bool {
		m := shop
		m.Compatibility, m.Source, m.Reads = release, source, "local"
		m.SQL = map[string]perigee.Database{"main": {Reads: ownKey}}
		r := w.requestOf(new(record.Migrate(m)), "ams")
		group.SessionOf(r.ctx, m.Name).MarkSafe()
		_, resp := r.run("SELECT count(*) FROM t")
		return resp.Error != nil || !resp.Primary
	}

	for _, local := range [][3]string{{"0.6", "index.js", ""}, {"0.5", "", ""}, {"", "index.js", "local"}} {
		poll.Until(t, fmt.Sprintf("a local read with %q", local), func() bool { return readsCopy(local[0], local[1], local[2]) })
	}
	for _, exact := range [][2]string{{"", ""}, {"0.4", "app.py"}, {"0.5", "index.js"}} {
		if readsCopy(exact[0], exact[1], "") {
			t.Errorf("%q: the primary has not answered", exact)
		}
	}
}

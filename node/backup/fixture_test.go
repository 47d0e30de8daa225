package backup

import (
	"crypto/ed25519"
	"encoding/json"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/storage/store"
)

// fixture writes a backup by hand. Its group has one counter. Use it with the clock of testing/synctest.
type fixture struct {
	*backuptest.Cluster
	t      *testing.T
	bucket *backuptest.Bucket
	site   *Site
	sealer *Sealer
	group  Stream
	head   *Segment
	db     *store.DB
	times  []time.Time // times[n] is when the counter became n
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func public(keys ...ed25519.PrivateKey) (out []ed25519.PublicKey) {
	for _, key := range keys {
		out = append(out, key.Public().(ed25519.PublicKey))
	}
	return out
}

func newFixture(t *testing.T) *fixture {
	return addCluster(t, backuptest.NewBucket(), backuptest.NewCluster(t))
}

func addCluster(t *testing.T, b *backuptest.Bucket, c *backuptest.Cluster, readers ...ed25519.PrivateKey) *fixture {
	f := &fixture{Cluster: c, t: t, bucket: b, site: must(NewSite(b, c.Genesis)), head: &Segment{}, times: []time.Time{time.Now()}}
	f.sealer, f.group = must(NewSealer(c.Node("fra-1"), public(append(readers, c.Operator)...), time.Now())), f.site.Group("shop")
	f.db = must(store.Create(filepath.Join(t.TempDir(), "db")))
	t.Cleanup(f.db.Close)
	check(f.site.Init(t.Context()))
	f.writeRecords("fra-1")
	f.adopt(f.copy(), false)
	return f
}

func (f *fixture) writeRecords(node perigee.NodeID, records ...[]byte) {
	ctx, st := f.t.Context(), f.site.Node(node)
	head := must(st.Head(ctx))
	c := must(st.WriteCopy(ctx, f.sealer, head, func(w io.Writer) error {
		for _, raw := range records {
			check(json.NewEncoder(w).Encode(Item{Record: raw}))
		}
		return nil
	}))
	must(st.Adopt(ctx, f.sealer, head, Segment{Copy: c, Records: digest.Sum(slices.Concat(records...))}))
}

// count increments the counter n times, an hour apart.
func (f *fixture) count(n int) (commands []store.LogEntry) {
	for range n {
		time.Sleep(time.Hour)
		c := &store.Command{ID: store.NewRequestID(time.Now()), Time: time.Now().UnixMilli(), Ops: []store.Op{{Kind: store.OpAdd, Bucket: "kv", Key: "n", Delta: 1}}}
		index := uint64(len(f.times))
		check(f.db.Update(store.NoSync, func(tx *store.Tx) error { tx.Apply(index, c); return nil }))
		commands, f.times = append(commands, store.LogEntry{Index: index, Data: c.Encode()}), append(f.times, time.Now())
	}
	return commands
}

func (f *fixture) segment(commands []store.LogEntry) (key string) {
	f.head = must(f.group.Append(f.t.Context(), f.sealer, f.head, Segment{Time: time.Now()}, EncodeCommands(commands)))
	return f.group.segmentKey(f.head.Number)
}

func (f *fixture) copy() Copy {
	c := must(f.group.WriteCopy(f.t.Context(), f.sealer, f.head, func(w io.Writer) error {
		return f.db.View(func(tx *store.Tx) error { return tx.WriteSnapshot(w) })
	}))
	c.Index = uint64(len(f.times) - 1)
	return c
}

func (f *fixture) adopt(c Copy, continues bool) {
	c.Continues = continues
	f.head = must(f.group.Adopt(f.t.Context(), f.sealer, f.head, Segment{Copy: c, Gap: !continues && f.head.Number > 0}))
}

func (f *fixture) get(key string) []byte {
	return must(f.bucket.Get(f.t.Context(), key, maxObjectBytes))
}

// replace deletes the object if data is nil.
func (f *fixture) replace(key string, data []byte) {
	check(f.bucket.Delete(f.t.Context(), key))
	if data != nil {
		check(f.bucket.Create(f.t.Context(), key, data))
	}
}

func (f *fixture) read(at time.Time) (n int, info GroupInfo, err error) {
	r, err := Open(f.t.Context(), f.bucket, Options{Key: f.Operator, At: at})
	if err != nil {
		return 0, info, err
	}
	db, info, err := r.Group(f.t.Context(), "shop", filepath.Join(f.t.TempDir(), "db"))
	if err != nil {
		return 0, info, err
	}
	defer db.Close()
	err = db.View(func(tx *store.Tx) (err error) {
		if b := tx.Bucket("kv"); b != nil {
			n, err = strconv.Atoi(string(tx.Value(b, tx.History(b, "n")[0].Position)))
		}
		return err
	})
	return n, info, err
}

func (f *fixture) want(at time.Time, want int) {
	f.t.Helper()
	if n, _, err := f.read(at); n != want || err != nil {
		f.t.Errorf("as of %v, the counter is %d (%v), want %d", at, n, err, want)
	}
}

package upload_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	function = "shop"
	code     = "the bundle of the shop"
	interval = 40 * time.Millisecond
	patience = 3 * time.Minute
)

// world has nodes with real storage, which back up one function to the service "vault" in fra.
type world struct {
	*storagetest.Cluster
	t      *testing.T
	keys   *backuptest.Cluster
	bucket upload.Bucket
	nodes  map[perigee.NodeID]*node

	settings atomic.Pointer[gossip.Backup]
	operator atomic.Pointer[ed25519.PrivateKey]
	room     atomic.Int64
	records  atomic.Pointer[[][]byte]
	history  int // the history that restore reads
}

type node struct {
	*upload.Service
	groups *group.Service
}

func newWorld(t *testing.T, bucket upload.Bucket, keys *backuptest.Cluster, ids ...perigee.NodeID) *world {
	m := perigee.Manifest{Name: function, State: map[string]perigee.Bucket{"kv": {}}}
	w := &world{Cluster: storagetest.New(t, m, ids...), t: t, keys: keys, bucket: bucket, nodes: map[perigee.NodeID]*node{}}
	w.place(perigee.Policy{})
	w.operator.Store(&keys.Operator)
	w.records.Store(&[][]byte{keys.Genesis})
	w.room.Store(1 << 40)
	for _, id := range ids {
		w.start(id)
	}
	w.must(w.nodes[ids[0]].groups.Found(t.Context(), function))
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) place(p perigee.Policy) {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		rev := *d.Functions[function].Live
		rev.Manifest.Placement, rev.Bundle = p, digest.Sum([]byte(code))
		d.Functions[function] = &perigee.Function{Name: function, Live: &rev}
	})
}

func (w *world) enable(retention time.Duration) {
	w.settings.Store(&gossip.Backup{Service: "vault", Region: "fra", Retention: retention, Since: time.Unix(1, 0)})
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
}

func (w *world) HasFile(*perigee.Revision, perigee.Digest) bool { return true }

func (w *world) OpenFile(context.Context, *perigee.Revision, perigee.Digest) (io.ReadCloser, int64, error) {
	return io.NopCloser(strings.NewReader(code)), int64(len(code)), nil
}

func (w *world) start(id perigee.NodeID) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	groups := w.Start(id, func(*group.Service) func() { return func() { cancel(); running.Wait() } }).Groups
	s := upload.New(upload.Config{
		Self:    id,
		Signer:  w.keys.Node(id),
		Genesis: w.keys.Genesis,
		View:    w.View,
		Backups: func() []gossip.Backup {
			if b := w.settings.Load(); b != nil {
				return []gossip.Backup{*b}
			}
			return nil
		},
		Operators:  func() []ed25519.PublicKey { return []ed25519.PublicKey{w.operator.Load().Public().(ed25519.PublicKey)} },
		Records:    func() [][]byte { return *w.records.Load() },
		Journal:    func() []byte { return nil },
		Fallbacks:  func() []backupfile.Fallback { return nil },
		Addresses:  func() backupfile.Addresses { return nil },
		Groups:     groups,
		Files:      w,
		Room:       w.room.Load,
		S3:         map[string]blob.S3Config{"vault": {Region: "fra"}},
		Logger:     w.Logger,
		OpenBucket: func(string, blob.S3Config) (upload.Bucket, error) { return w.bucket, nil },
		Interval:   interval,

		ClockTrusted: func() bool { return true },
	})
	w.nodes[id] = &node{s, groups}
	running.Go(func() { _ = s.Run(ctx) })
}

func (w *world) stop(id perigee.NodeID) {
	w.Stop(id)
	delete(w.nodes, id)
}

// replaceGroup starts an empty group of the next generation, as a promotion or a restore does.
func (w *world) replaceGroup(id perigee.NodeID) {
	groups := w.nodes[id].groups
	st, err := groups.AwaitStorage(w.t.Context())
	w.must(err)
	db, err := st.Replicas.Stage()
	w.must(err)
	defer st.Replicas.Discard(db)
	w.must(groups.CreateGroup(st, group.Main(function), group.NextGeneration(group.LatestPrimary(w.View(), function)), db))
}

// onPrimary repeats f until it succeeds.
func (w *world) onPrimary(what string, f func(*node, *replica.Group) error) {
	w.t.Helper()
	poll.NoError(w.t, patience, what, func() error {
		time.Sleep(interval / 2)
		for _, n := range w.nodes {
			if g := n.groups.ReplicaOf(w.View(), function); g != nil && n.groups.Leads(function) {
				return f(n, g)
			}
		}
		return errors.New("there is no primary")
	})
}

func (w *world) put(key string, value []byte) {
	w.t.Helper()
	w.onPrimary("a write", func(n *node, g *replica.Group) error {
		op := store.Op{Kind: store.OpPut, Bucket: "kv", Key: key, Value: value}
		_, err := n.groups.Write(w.t.Context(), g, &store.Command{ID: store.NewRequestID(time.Now()), Ops: []store.Op{op}}, false)
		return err
	})
}

func (w *world) awaitStatus(what string, ok func(admin.BackupDestination) bool) (s admin.BackupStatus) {
	w.t.Helper()
	w.onPrimary(what, func(primary *node, _ *replica.Group) error {
		reports := map[perigee.NodeID]upload.Report{}
		for id, n := range w.nodes {
			reports[id] = n.Report()
		}
		s = primary.Status(reports)
		if !ok(s.Destinations[0]) {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	return s
}

func isCurrent(d admin.BackupDestination) bool { return d.Complete && d.Lag == 0 }

func (w *world) awaitFailure(text string) {
	w.t.Helper()
	w.awaitStatus("the error "+text, func(d admin.BackupDestination) bool { return d.Lag > 0 && strings.Contains(d.Functions[0].Error, text) })
}

func contentsOf(view func(func(*store.Tx) error) error) (sum [32]byte, err error) {
	err = view(func(tx *store.Tx) error { sum, err = tx.Digest("raft", "lineage"); return err })
	return sum, err
}

func (w *world) restore(at time.Time) (sum [32]byte, err error) {
	ctx := w.t.Context()
	r, err := backup.Open(ctx, w.bucket, backup.Options{Key: *w.operator.Load(), At: at, Genesis: w.keys.Genesis, History: w.history})
	if err != nil {
		return sum, err
	}
	file, _, err := r.File(ctx, digest.Sum([]byte(code)))
	if err != nil {
		return sum, err
	}
	file.Close()
	db, _, err := r.Group(ctx, function, filepath.Join(w.t.TempDir(), "db"))
	if err != nil {
		return sum, err
	}
	defer db.Close()
	return contentsOf(db.View)
}

// awaitSaved waits until a restore gives every row of the primary's store.
func (w *world) awaitSaved() {
	w.t.Helper()
	w.awaitStatus("a current backup", isCurrent)
	w.onPrimary("equal contents", func(_ *node, g *replica.Group) error {
		want, errWant := contentsOf(g.View)
		got, err := w.restore(time.Time{})
		if err == nil && got != want {
			err = errors.New("they differ")
		}
		return errors.Join(errWant, err)
	})
}

func (w *world) head() (head *backup.Segment) {
	site, err := backup.NewSite(w.bucket, w.keys.Genesis)
	w.must(err)
	head, err = site.Group(function).Head(w.t.Context())
	w.must(err)
	return head
}

// awaitSleep waits until the group sleeps, with or without entries in its log.
func (w *world) awaitSleep(withLog bool) {
	w.t.Helper()
	w.onPrimary("the group to sleep", func(_ *node, g *replica.Group) error {
		if !g.Status().Asleep {
			return errors.New("it is awake")
		}
		return g.View(func(tx *store.Tx) error {
			if has := len(tx.ReadLog(0, 1<<62, 1)) > 0; has != withLog {
				return fmt.Errorf("it has a log: %v", has)
			}
			return nil
		})
	})
}

// flakyBucket is a bucket in memory whose writes can fail.
type flakyBucket struct {
	*backuptest.Bucket
	down, copiesDown atomic.Bool
}

func (b *flakyBucket) Create(ctx context.Context, key string, data []byte) error {
	if b.down.Load() || (b.copiesDown.Load() && strings.Contains(key, function+"/copies/")) {
		return errors.New("out of order")
	}
	return b.Bucket.Create(ctx, key, data)
}

// newSavedWorld returns a world with a first backup in memory.
func newSavedWorld(t *testing.T, retention time.Duration, ids ...perigee.NodeID) (*world, *flakyBucket) {
	t.Parallel()
	b := &flakyBucket{Bucket: backuptest.NewBucket()}
	w := newWorld(t, b, backuptest.NewCluster(t), ids...)
	if len(ids) == 3 {
		w.AwaitMajority(function)
	}
	w.put("first", nil)
	w.enable(retention)
	w.awaitSaved()
	return w, b
}

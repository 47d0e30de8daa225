package sqldb

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
	"github.com/perigee-edge/perigee/storage/store"
)

// The leader of each cell gives its tenants' databases the migrations of the live revision, so that idle ones get them too. It
// checks all of them when it begins to lead, and when the list of migrations changes. After that, it checks only a database that has
// arrived, was replaced, or was changed by an operator or a migration. Nothing is stored, because each database records its migrations.

const (
	// The databases of a batch share their round trips, so a cell with distant voters has larger batches. The largest leaves a
	// quarter of the function's connections to its requests.
	minBatchDatabases    = 8
	maxBatchDatabases    = warmConnections * 3 / 4
	roundTripPerDatabase = 3 * time.Millisecond
	batchBytes           = 4 << 20

	// Each batch is followed by a pause that is as long as it took beyond its round trips, so a busy node slows the work down.
	batchRoundTrips = 4 // to confirm the reads and to commit, each after the round that is under way
	maxBatchPause   = 10 * time.Second

	// The pause before failures are tried again doubles each time, because only some causes pass by themselves.
	firstRetryPause = 10 * time.Second
	maxRetryPause   = 6 * time.Hour
)

// backfill migrates the tenants of one declaration in one cell, for as long as one leadership lasts.
type backfill struct {
	backfillKey
	service    *Service
	leadership replica.Leadership

	mu         sync.Mutex // guards the fields below
	live       *perigee.Revision
	roundTrip  time.Duration // to a majority of the voters, when the revision was prepared
	rollingOut bool          // the rollout may fail, so databases are only checked
	running    bool
	jobs       int // makes the names of jobs unique, because a job may start before its predecessor has returned

	tenants *Tenants // of the revision whose migrations were loaded last; nil before that
	listed  string   // the table and the names of the migrations for which all databases were listed; "" = list them again

	unchecked []objectdb.ID
	checking  int // taken from unchecked
	behind    map[objectdb.ID]*migrationFailure
	queue     []objectdb.ID // those that are behind, and due

	obstacle   error // why the migrations or the databases cannot be read
	retryAt    time.Time
	retryPause time.Duration
}

type backfillKey struct {
	group     *replica.Group
	namespace string
}

// migrationFailure is the result of the latest attempt at a database. It is nil before the first one.
type migrationFailure struct {
	name      string
	migration string // FILE:LINE, if one is at fault
	cause     string // may contain the values of a row
}

// backfillContext marks the context of a backfill's own calls.
type backfillContext struct{}

// startBackfills implements group.Kind.Upkeep. It reads only the group's Summary, so it does not disturb an idle group.
func (s *Service) startBackfills(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	fn := v.Desired.Functions[group.KeyOf(g).Function]
	if fn == nil || !fn.Live.Manifest.HasTenants() {
		return next
	}
	summary, err := g.Summary()
	if err != nil {
		return next // the replica reports its own faults
	}

	for _, n := range summary.Namespaces {
		if _, declared := manifest.TenantsIn(&fn.Live.Manifest, n.Name); !declared {
			continue
		}

		b := s.backfillOf(backfillKey{g, n.Name})
		b.mu.Lock()
		if b.live != nil && b.live.ID != fn.Live.ID { // its bundle may be readable
			b.obstacle = nil
		}
		b.live, b.rollingOut = fn.Live, s.cfg.Groups.Fallback(v, fn) != nil
		if !b.retryAt.IsZero() && !now.Before(b.retryAt) {
			b.retryLocked()
		}
		b.startLocked()
		if b.running || !b.retryAt.IsZero() {
			next = now.Add(firstRetryPause)
		}
		b.mu.Unlock()
	}
	return next
}

// backfillOf returns the backfill for a group's present leadership.
func (s *Service) backfillOf(key backfillKey) *backfill {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.backfills[key]
	if leadership := key.group.Leadership(); b == nil || b.leadership != leadership {
		b = &backfill{backfillKey: key, service: s, leadership: leadership}
		s.backfills[key] = b
	}
	return b
}

// currentBackfills returns the backfills that still apply, and ends the others.
func (s *Service) currentBackfills() []*backfill {
	v := s.cfg.View()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.backfills, func(_ backfillKey, b *backfill) bool {
		key := group.KeyOf(b.group)
		fn := v.Desired.Functions[key.Function]
		if fn == nil || !b.leads() || s.cfg.Groups.CellReplica(v, key) != b.group {
			return true
		}
		_, declared := manifest.TenantsIn(&fn.Live.Manifest, b.namespace)
		return !declared
	})
	return slices.Collect(maps.Values(s.backfills))
}

// recheck has a database checked again. It is the function for objectdb.Service.HandleReplaced.
func (s *Service) recheck(g *replica.Group, ref objectdb.Ref) {
	s.mu.Lock()
	b := s.backfills[backfillKey{g, ref.Namespace}]
	s.mu.Unlock()
	if b == nil { // a new backfill checks all databases
		return
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if ref.ID == (objectdb.ID{}) {
		b.listed = ""
	} else {
		b.unchecked = append(b.unchecked, ref.ID)
	}
	b.startLocked()
}

func (b *backfill) leads() bool {
	return b.leadership != replica.Leadership{} && b.group.Leadership() == b.leadership
}

func (b *backfill) isPreparedLocked() bool {
	return b.listed != "" && b.tenants.revision.ID == b.live.ID
}

func (b *backfill) hasWorkLocked() bool {
	if b.live == nil || b.obstacle != nil || !b.leads() {
		return false
	}
	return !b.isPreparedLocked() || len(b.unchecked) > 0 || (len(b.queue) > 0 && !b.rollingOut)
}

// retryLocked makes all failures due.
func (b *backfill) retryLocked() {
	b.obstacle, b.retryAt = nil, time.Time{}
	b.queue = slices.Collect(maps.Keys(b.behind))
}

func (b *backfill) startLocked() {
	if b.running || !b.hasWorkLocked() {
		return
	}
	b.running = true
	b.jobs++
	b.service.cfg.Groups.StartJob(fmt.Sprintf("migrations of %p, part %d", b, b.jobs), b.group.Name(), b.run)
}

func (b *backfill) run(ctx context.Context) {
	ctx = context.WithValue(ctx, backfillContext{}, true)
	for b.continues() {
		began := time.Now()
		err := b.step(ctx)

		b.mu.Lock()
		b.obstacle = err
		worked := max(0, time.Since(began)-batchRoundTrips*b.roundTrip)
		b.mu.Unlock()
		if !backoff.Sleep(ctx, min(worked, maxBatchPause)) {
			return
		}
	}
}

// continues reports whether the job has another step. Otherwise it plans the retry of any failures, or frees the memory.
func (b *backfill) continues() bool {
	isCurrent := slices.Contains(b.service.currentBackfills(), b)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running = isCurrent && b.hasWorkLocked()

	switch {
	case b.running:
	case len(b.behind) == 0 && b.obstacle == nil:
		b.unchecked, b.behind, b.queue = nil, nil, nil
		b.retryAt, b.retryPause = time.Time{}, 0
	case b.retryAt.IsZero():
		b.retryPause = min(max(2*b.retryPause, firstRetryPause), maxRetryPause)
		b.retryAt = time.Now().Add(b.retryPause)
	}
	return b.running
}

// step lists the databases, checks a batch, or migrates one. All are checked first, so that the number that are behind is known.
func (b *backfill) step(ctx context.Context) error {
	b.mu.Lock()
	live, tenants, isPrepared := b.live, b.tenants, b.isPreparedLocked()
	list, work := &b.queue, b.migrate
	if len(b.unchecked) > 0 {
		list, work = &b.unchecked, b.check
	}
	b.mu.Unlock()

	ctx, cancel := context.WithTimeout(group.WithRevision(ctx, live.OriginalID()), adminTimeout)
	defer cancel()
	if !isPrepared {
		return b.prepare(ctx, live)
	}

	batch, err := b.take(list)
	var done sync.WaitGroup
	for _, p := range batch {
		done.Go(func() { work(ctx, tenants, p) })
	}
	done.Wait()

	b.mu.Lock()
	defer b.mu.Unlock()
	b.checking = 0
	return err
}

// prepare loads the migrations of a revision, and lists the databases unless that was done for migrations with the same names.
func (b *backfill) prepare(ctx context.Context, rev *perigee.Revision) error {
	stored, _ := perigee.TenantsOfNamespace(b.namespace)
	tenants := b.service.Tenants(rev, manifest.DeclaredName(rev.Manifest.SQL, stored))
	all, err := tenants.loadMigrations(ctx)
	if err != nil {
		return err
	}
	names := "/" + tenants.declared.MigrationsTable
	for _, m := range all.files {
		names += "\x00" + m.Name
	}

	// A new leader may not have applied all commits yet.
	began := time.Now()
	if err := b.group.Barrier(ctx); err != nil {
		return err
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	b.tenants, b.retryPause = tenants, 0
	b.roundTrip = time.Since(began)
	if b.listed == names { // a migration that has failed may have been corrected
		b.retryLocked()
		return nil
	}

	b.listed, b.unchecked, b.behind, b.queue, b.retryAt = "", nil, nil, nil, time.Time{}
	err = b.group.View(func(tx *store.Tx) error {
		if n := tx.Namespace(b.namespace); n != nil && len(all.files) > 0 {
			for d := range tx.Objects(n, nil) {
				b.unchecked = append(b.unchecked, tx.ObjectDetails(d).ID)
			}
		}
		return nil
	})
	if err == nil {
		b.listed = names
	}
	return err
}

// take removes a batch from unchecked or queue. It forgets the databases that have left the cell.
func (b *backfill) take(list *[]objectdb.ID) (batch []tenant.Place, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	key, size := group.KeyOf(b.group), int64(0)
	limit := min(max(int(b.roundTrip/roundTripPerDatabase), minBatchDatabases), maxBatchDatabases)
	err := b.group.View(func(tx *store.Tx) error {
		for len(*list) > 0 && len(batch) < limit && size < batchBytes {
			p := tenant.Place{Cell: key, Ref: objectdb.Ref{Function: key.Function, Namespace: b.namespace, ID: (*list)[0]}}
			*list = (*list)[1:]

			d := tx.Database(store.ObjectDatabase(b.namespace, p.Ref.ID))
			if d == nil || d.Pages == 0 {
				delete(b.behind, p.Ref.ID)
			} else if !slices.ContainsFunc(batch, func(other tenant.Place) bool { return other.Ref == p.Ref }) {
				p.Name = tx.ObjectDetails(d).Name
				batch = append(batch, p)
				size += d.Size()
			}
		}
		return nil
	})

	if err != nil { // the batch may lack some
		b.listed = ""
	}
	if list == &b.unchecked {
		b.checking = len(batch)
	}
	return batch, err
}

// check finds out whether a database is behind. One that cannot be read counts as behind, and migrate then reports why.
func (b *backfill) check(ctx context.Context, t *Tenants, p tenant.Place) {
	m := t.newMigrator(ctx, t.set.At(p))
	defer m.conn.Close()
	pending, err := m.pending(t.migrations.files)

	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil && len(pending) == 0 {
		delete(b.behind, p.Ref.ID)
		return
	}
	if b.behind == nil {
		b.behind = map[objectdb.ID]*migrationFailure{}
	}
	b.behind[p.Ref.ID] = nil
	b.queue = append(b.queue, p.Ref.ID)
}

func (b *backfill) migrate(ctx context.Context, t *Tenants, p tenant.Place) {
	target := t.set.At(p)
	_, _, err := t.migrate(ctx, target, false)

	b.mu.Lock()
	defer b.mu.Unlock()
	if _, isBehind := b.behind[p.Ref.ID]; err == nil || !isBehind {
		delete(b.behind, p.Ref.ID)
		return
	}

	f := &migrationFailure{name: p.Name, cause: strings.TrimPrefix(err.Error(), errMigrationPrefix(target))}
	for _, m := range t.migrations.files {
		if rest, ok := strings.CutPrefix(f.cause, m.Name+":"); ok {
			line, cause, _ := strings.Cut(rest, ": ")
			f.migration, f.cause = m.Name+":"+line, cause
			break
		}
	}
	f.cause = fmt.Sprintf("%.300s", f.cause)
	b.behind[p.Ref.ID] = f
}

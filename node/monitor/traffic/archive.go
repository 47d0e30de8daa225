package traffic

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

const (
	archiveRetention = 7 * 24 * time.Hour
	sweepInterval    = time.Minute

	// Entries wait for the disk in a bounded queue. Its second half is reserved for the series that have queued little.
	maxQueuedBytes   = 8 << 20
	quietSeriesBytes = 16 << 10

	maxConcurrentSearches = 2 // each has one segment in memory
)

// ArchiveConfig holds the dependencies of an Archive. All fields but Clock are required.
type ArchiveConfig struct {
	Dir      string
	MaxBytes int64 // if it is not positive, nothing is kept and earlier files are deleted
	Self     perigee.NodeClaims
	View     func() *perigee.View
	Clock    *clustertime.Clock // says whether old segments may be deleted

	// Room returns the bytes by which the files may grow, or a negative number if the disk needs that many back.
	Room func() int64
	// HandedOver reports whether a newer process owns the data directory. This one then only appends to its own segments.
	HandedOver func() bool

	Logger *slog.Logger
}

// Archive keeps log lines and failed or slow requests in files, for seven days. It is safe for concurrent use.
type Archive struct {
	cfg      ArchiveConfig
	searches chan struct{} // a semaphore

	mu          sync.Mutex // guards the queue; never held while the disk is used
	queue       map[Series]*queuedEntries
	queuedBytes int

	diskMu  sync.Mutex // serializes changes to the files, and guards the fields below
	current map[Series]segment
	bytes   int64 // as of the last sweep, with the writes since then
	failing bool
}

// queuedEntries is the part of a series that has not been written yet.
type queuedEntries struct {
	records     []byte
	count       int
	first, last time.Time // also of the dropped entries
	dropped     int
}

// NewArchive returns an Archive. It starts nothing.
func NewArchive(cfg ArchiveConfig) *Archive {
	return &Archive{
		cfg:      cfg,
		searches: make(chan struct{}, maxConcurrentSearches),
		queue:    map[Series]*queuedEntries{},
		current:  map[Series]segment{},
	}
}

// Add queues an entry for the disk, or counts it as dropped if the queue is full. It does nothing if a is nil.
func (a *Archive) Add(s Series, e *Entry) {
	if a == nil || a.cfg.MaxBytes <= 0 {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.queuedLocked(s, e.Time)
	isNoisy := len(q.records) > quietSeriesBytes
	if a.queuedBytes > maxQueuedBytes || (isNoisy && a.queuedBytes > maxQueuedBytes/2) {
		q.dropped++
		return
	}
	before := len(q.records)
	q.records = e.appendTo(q.records)
	q.count++
	a.queuedBytes += len(q.records) - before
}

// queuedLocked returns the queue of a series, whose period then includes t.
func (a *Archive) queuedLocked(s Series, t time.Time) *queuedEntries {
	q := a.queue[s]
	switch {
	case q == nil:
		q = &queuedEntries{first: t, last: t}
		a.queue[s] = q
	case t.Before(q.first):
		q.first = t
	case t.After(q.last):
		q.last = t
	}
	return q
}

// Run writes the queue every second and deletes what may not stay. It writes once more when ctx is canceled, so it
// should be stopped after everything that adds entries.
func (a *Archive) Run(ctx context.Context) error {
	tick := time.NewTicker(maintenanceInterval)
	defer tick.Stop()
	var desired *perigee.Desired
	var sweptAt time.Time
	for {
		if d := a.cfg.View().Desired; d != desired || time.Since(sweptAt) >= sweepInterval {
			desired, sweptAt = d, time.Now()
			a.Free(0)
		}

		select {
		case <-tick.C:
			a.flush()
		case <-ctx.Done():
			a.flush()
			return nil
		}
	}
}

// flush writes the queue, and keeps the files within their limits.
func (a *Archive) flush() {
	a.diskMu.Lock()
	defer a.diskMu.Unlock()
	a.mu.Lock()
	queue := a.queue
	a.queue, a.queuedBytes = map[Series]*queuedEntries{}, 0
	a.mu.Unlock()

	d, room := a.cfg.View().Desired, a.cfg.Room()
	for s, q := range queue {
		if !a.mayKeep(d, s) {
			continue
		}
		err := errors.New("the disk is almost full")
		if a.bytes+room > 0 { // older segments can make room
			err = a.writeLocked(s, q)
		}
		if err != nil {
			a.noteLoss(s, q)
		}
		if err != nil && !a.failing {
			a.cfg.Logger.Warn("failed to save logs and requests; only recent ones are kept, in memory", "err", err)
		}
		a.failing = err != nil
	}

	if a.bytes > max(a.cfg.MaxBytes, 0) || (room < 0 && a.bytes > 0) {
		a.sweepLocked(0)
	}
}

// mayKeep reports whether a function exists, and whether its residency and the series' jurisdiction include this node.
func (a *Archive) mayKeep(d *perigee.Desired, s Series) bool {
	fn := d.Functions[s.Function]
	return fn != nil && excludingRule(d, fn, a.cfg.Self) == "" && manifest.MayRelay(&perigee.View{Desired: d}, s.Within, a.cfg.Self)
}

// noteLoss counts entries that could not be written. The next write that succeeds records their number.
func (a *Archive) noteLoss(s Series, lost *queuedEntries) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.queuedLocked(s, lost.last).dropped += lost.count + lost.dropped
}

func (a *Archive) writeLocked(s Series, q *queuedEntries) error {
	records := q.records
	if q.dropped > 0 {
		records = gapEntry(q.last, q.dropped).appendTo(records)
	}

	// The limit removes whole segments, so each is a small part of it.
	g, isOpen := a.current[s]
	isFull := g.size+int64(len(records)) > min(a.cfg.MaxBytes/32, maxSegmentBytes)
	delete(a.current, s) // after an error the segment is not used again, because nothing can be read after a partial record
	err := fs.ErrNotExist
	if isOpen && !isFull && g.hour == hourOf(q.last) {
		err = appendToFile(g.path, 0, records)
	}
	if errors.Is(err, fs.ErrNotExist) {
		g = newSegment(a.cfg.Dir, s, q.first, q.last)
		a.bytes += blockBytes
		err = cmp.Or(os.MkdirAll(filepath.Dir(g.path), 0o700), appendToFile(g.path, os.O_CREATE, records))
	}
	if err != nil {
		return err
	}

	g.size += int64(len(records))
	a.bytes += int64(len(records))
	a.current[s] = g
	return nil
}

// Bytes returns about how much space the files take.
func (a *Archive) Bytes() int64 {
	a.diskMu.Lock()
	defer a.diskMu.Unlock()
	return a.bytes
}

// Free deletes the segments that may not stay, and at least the given number of bytes if there are so many.
func (a *Archive) Free(bytes int64) {
	a.diskMu.Lock()
	defer a.diskMu.Unlock()
	a.sweepLocked(bytes)
}

func (a *Archive) sweepLocked(wanted int64) {
	if a.cfg.HandedOver() { // this process no longer learns of changes to functions
		return
	}

	d := a.cfg.View().Desired
	functions, err := listFunctions(a.cfg.Dir)
	var kept []segment
	a.bytes = 0
	for _, function := range functions {
		dir := filepath.Join(a.cfg.Dir, function)
		segments, listErr := listSegments(a.cfg.Dir, function)
		err = cmp.Or(err, listErr, removeTemporaryFiles(dir))
		for _, g := range segments {
			isExpired := time.Since(g.last) > archiveRetention && a.cfg.Clock.Trusted()
			if isExpired || a.cfg.MaxBytes <= 0 || !a.mayKeepSegment(d, &g) {
				err = cmp.Or(err, os.Remove(g.path))
				continue
			}
			kept = append(kept, g)
			a.bytes += g.space()
		}
		if !a.mayKeep(d, Series{Function: function}) {
			_ = os.Remove(dir) // fails if it has files that are not ours
		}
	}

	excess := max(wanted, -a.cfg.Room())
	if a.bytes > a.cfg.MaxBytes { // with a margin, or every write would need a sweep
		excess = max(excess, a.bytes-a.cfg.MaxBytes+a.cfg.MaxBytes/16)
	}
	for _, g := range leastValuable(kept, excess) {
		err = cmp.Or(err, os.Remove(g.path))
		a.bytes -= g.space()
	}

	maps.DeleteFunc(a.current, func(_ Series, g segment) bool { return g.hour < hourOf(time.Now()) })
	if err != nil {
		a.cfg.Logger.Warn("failed to remove old logs and requests", "err", err)
	}
}

// mayKeepSegment also rejects the segments of a removed function whose name is in use again.
func (a *Archive) mayKeepSegment(d *perigee.Desired, g *segment) bool {
	return a.mayKeep(d, g.Series) && !slices.ContainsFunc(d.Functions[g.Function].Timeline, func(change perigee.Deployment) bool {
		return change.Revision == nil && change.At.After(g.first)
	})
}

// leastValuable selects segments that together take at least some bytes. It repeatedly takes the oldest segment of the
// largest series of the largest function, so that noise displaces only itself.
func leastValuable(segments []segment, bytes int64) (selected []segment) {
	if bytes <= 0 {
		return nil
	}

	slices.SortFunc(segments, func(a, b segment) int { return a.first.Compare(b.first) })
	lists, seriesBytes, functionBytes := map[Series][]segment{}, map[Series]int64{}, map[string]int64{}
	for _, g := range segments {
		lists[g.Series] = append(lists[g.Series], g)
		seriesBytes[g.Series] += g.space()
		functionBytes[g.Function] += g.space()
	}

	all := slices.Collect(maps.Keys(lists))
	for bytes > 0 && len(selected) < len(segments) {
		s := slices.MaxFunc(all, func(a, b Series) int {
			return cmp.Or(cmp.Compare(functionBytes[a.Function], functionBytes[b.Function]), cmp.Compare(seriesBytes[a], seriesBytes[b]))
		})
		g := lists[s][0]
		lists[s] = lists[s][1:]
		seriesBytes[s] -= g.space()
		functionBytes[s.Function] -= g.space()
		bytes -= g.space()
		selected = append(selected, g)
	}
	return selected
}

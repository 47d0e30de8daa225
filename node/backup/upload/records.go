package upload

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// scanShare keeps the periodic comparisons of a very large cluster below one part in this many of a CPU.
const scanShare = 20

// finishTimeout is short because the other destinations take on no new groups meanwhile.
const finishTimeout = 5 * time.Second

// recordUploader writes this node's stream. It cannot read the stream, so each process begins with a full copy.
type recordUploader struct {
	progress
	d     *destination
	audit *auditor
	saved atomic.Pointer[inventory] // the contents of the stream after head

	// Only run uses the remaining fields.
	stream      backup.Stream
	pruner      *pruner
	head        *backup.Segment
	headReadAt  time.Time
	scanTime    time.Duration
	nextAwaited int           // see hasNewSecretKey
	open        backup.Forks  // the open forks of this node's records
	left        backup.Stream // the stream before the present one, if any
}

// inventory identifies the metadata of a node at one moment.
type inventory struct {
	desired          perigee.Digest
	records, journal map[perigee.Digest]bool
	fallbacks        []backupfile.Fallback
	behind           map[string]backup.Lag
	addresses        backupfile.Addresses
	secrets          secretInventory
}

func (u *recordUploader) run(ctx context.Context) {
	cfg := &u.d.cfg
	for u.d.retry(ctx, &u.progress, u.attempt) && backoff.Sleep(ctx, scanShare*u.scanTime) {
		for due := false; !due; {
			if !backoff.Sleep(ctx, cfg.Interval) {
				return
			}
			due = u.isBehind() || u.hasNewFacts() || u.audit.isDamaged(u.head) || time.Since(u.head.Time) > backup.Heartbeat
		}
		u.changed(time.Now())
	}
}

// finish uploads the record that has disabled the destination, so that a reader knows where the backup ends. run must have returned.
func (u *recordUploader) finish(ctx context.Context) {
	if !u.d.isReady() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	if err := u.attempt(ctx); err != nil {
		u.d.log.Warn("could not mark the end of the continuous backup", "err", err)
	}
}

func (u *recordUploader) isBehind() bool {
	saved := u.saved.Load()
	return saved == nil || saved.desired != u.d.cfg.View().Desired.Digest || !slices.Equal(saved.fallbacks, u.d.cfg.Fallbacks())
}

func (u *recordUploader) hasNewFacts() bool {
	saved := u.saved.Load()
	sameGroups := maps.EqualFunc(saved.behind, u.d.groupsBehind(), func(_, _ backup.Lag) bool { return true })
	return !sameGroups || u.hasNewSecretKey() || !maps.Equal(saved.addresses, u.d.cfg.Addresses())
}

func (u *recordUploader) attempt(ctx context.Context) error {
	before := u.d.cfg.View().Desired.Digest
	err := u.step(ctx)
	if err == nil && u.stream.History() != backup.FirstHistory && before != u.saved.Load().desired {
		err = u.step(ctx) // the missing records may have arrived after locate
	}
	if err == nil {
		err = u.endForks(ctx)
	}
	if err != nil {
		u.headReadAt = time.Time{}
		return fmt.Errorf("records: %w", err)
	}
	u.audit.observe(place{u.stream, u.head})
	u.setComplete(true)
	u.savedUntil(time.Time{})
	return nil
}

func (u *recordUploader) step(ctx context.Context) error {
	damaged := u.head != nil && u.audit.isDamaged(u.head)
	if damaged || time.Since(u.headReadAt) > headLifetime || u.stream.History() != backup.FirstHistory {
		if err := u.locate(ctx); err != nil {
			return err
		}
	}
	at, due := u.head.CopyDue(u.d.sealer.Edition, u.d.settings.Retention)
	if u.saved.Load() == nil || damaged || (due && time.Now().After(at)) {
		return u.writeCopy(ctx)
	}
	items, now, next := u.compare(u.saved.Load())
	var changes bytes.Buffer
	if err := writeItems(&changes, items); err != nil {
		return err
	}
	if changes.Len() > backup.PartBytes {
		return u.writeCopy(ctx)
	}
	head, err := u.stream.Append(ctx, u.d.sealer, u.head, next, changes.Bytes())
	if err != nil {
		return err
	}
	u.head = head
	u.saved.Store(now)
	return nil
}

func (u *recordUploader) writeCopy(ctx context.Context) (err error) {
	items, now, next := u.compare(&inventory{})
	next.Copy, err = u.stream.WriteCopy(ctx, u.d.sealer, u.head, func(w io.Writer) error { return writeItems(w, items) })
	if err != nil {
		return err
	}
	head, err := u.stream.Adopt(ctx, u.d.sealer, u.head, next)
	if err != nil {
		return err
	}
	u.head = head
	u.saved.Store(now)
	u.pruner.schedule()
	return nil
}

// compare returns the changes since an inventory, the present inventory, and the header of a segment that leads to it.
func (u *recordUploader) compare(old *inventory) (items []backup.Item, now *inventory, next backup.Segment) {
	cfg, began := &u.d.cfg, time.Now()
	now = &inventory{
		desired:   cfg.View().Desired.Digest,
		records:   map[perigee.Digest]bool{},
		journal:   map[perigee.Digest]bool{},
		fallbacks: cfg.Fallbacks(),
		behind:    u.d.groupsBehind(),
		addresses: cfg.Addresses(),
	}
	items, now.secrets = u.d.compareSecrets(old.secrets)
	if old.records == nil && cfg.Settings != "" { // they change only with the process
		items = append(items, backup.Item{Settings: cfg.Settings})
	}
	for line := range bytes.Lines(cfg.Journal()) { // before the records, so that it lists no change that they lack
		id := digest.Sum(line)
		now.journal[id] = true
		if !old.journal[id] {
			items = append(items, backup.Item{Journal: line})
		}
	}
	records, all := cfg.Records(), digest.New()
	next.Time, next.Changed = time.Now(), lastChange(records)
	for _, raw := range records {
		id := record.ID(raw)
		now.records[id] = true
		all.Write(id[:])
		if !old.records[id] {
			items = append(items, backup.Item{Record: raw})
		}
	}
	for id := range old.records {
		if !now.records[id] {
			items = append(items, backup.Item{Removed: id})
		}
	}
	facts := &backup.Facts{
		Fallbacks: now.fallbacks,
		Services:  slices.Sorted(maps.Keys(cfg.S3)),
		Service:   u.d.settings.Service,
		Region:    u.d.settings.Region,
		Behind:    now.behind,
		Addresses: now.addresses,
	}
	fmt.Fprint(all, facts.Services, facts.Behind) // a reader skips streams with equal digests
	next.Records, u.scanTime = digest.FromHash(all), time.Since(began)
	return append(items, backup.Item{Facts: facts}), now, next
}

func writeItems(w io.Writer, items []backup.Item) error {
	out := json.NewEncoder(w)
	for _, item := range items {
		if err := out.Encode(item); err != nil {
			return err
		}
	}
	return nil
}

func (u *recordUploader) report() admin.BackupProgress {
	r := u.progress.report()
	if u.isBehind() { // run may not have noticed yet
		r.Lag = max(r.Lag, perigee.Duration(time.Millisecond))
	}
	if !u.d.isReady() {
		r.Error = u.d.connection.report().Error
	}
	return r
}

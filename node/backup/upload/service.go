// Package upload is one node's part of continuous backup. For each enabled destination, the node uploads the records that it
// knows (records.go), the code that it stores (files.go) and the state of the groups that it leads (group.go). Package
// backup defines the format. A node that lacks writes of a stream continues in a separate history (forks.go). It lists what
// it has saved, and uploads a new copy of anything that is damaged (audit.go).
//
// Nothing waits for an upload, and nothing is spooled: changes are read from the Raft log, which a group keeps up to a
// limit. After a longer outage, the group is copied again. Run owns all goroutines.
package upload

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

// Config holds the dependencies of a Service.
type Config struct {
	Self      perigee.NodeID
	Signer    backup.Signer
	Genesis   []byte
	View      func() *perigee.View
	Backups   func() []gossip.Backup
	Operators func() []ed25519.PublicKey
	Records   func() [][]byte
	Journal   func() []byte
	Fallbacks func() []backupfile.Fallback
	Addresses func() backupfile.Addresses
	Groups    *group.Service
	Files     FileStore
	Room      func() int64 // returns the bytes that can be written before the disk counts as full
	S3        map[string]blob.S3Config
	Logger    *slog.Logger

	SecretKey func(backup.Secret) []byte // returns the content key of a secret or an imported certificate, or nil
	Settings  string                     // the node's node.toml without credentials; optional

	ClockTrusted func() bool // reports whether the majority of nodes agrees with this node's clock

	OpenBucket func(name string, c blob.S3Config) (Bucket, error) // default blob.OpenBucket
	Interval   time.Duration                                      // the shortest time between two segments of a stream; default 1 s
}

// Bucket is a destination. See blob.Bucket.
type Bucket interface {
	backup.Bucket
	Check(context.Context) error
}

// FileStore has the bundles, engines and image layers of revisions.
type FileStore interface {
	HasFile(rev *perigee.Revision, d perigee.Digest) bool
	OpenFile(ctx context.Context, rev *perigee.Revision, d perigee.Digest) (io.ReadCloser, int64, error)
}

// Service uploads to all destinations. Its methods are safe for concurrent use.
type Service struct {
	cfg     Config
	metrics metrics
	start   startingPoint

	mu           sync.Mutex // guards destinations
	destinations map[string]*destination
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	c.Interval = cmp.Or(c.Interval, time.Second)
	if c.OpenBucket == nil {
		c.OpenBucket = func(name string, c blob.S3Config) (Bucket, error) { return blob.OpenBucket(name, c) }
	}
	return &Service{cfg: c, metrics: newMetrics(), start: startingPoint{time: time.Now(), changed: changedAtStart(c)}}
}

// Run follows the settings and the leaderships until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	defer s.configure(ctx, nil)
	before := new(perigee.View)
	for changed := s.cfg.Groups.WatchLed(ctx); ctx.Err() == nil; {
		v := s.cfg.View()
		if v.Desired != before.Desired {
			for _, d := range s.running() {
				d.hurryChanged(before, v)
			}
			before = v
			s.configure(ctx, s.enabled())
		}
		for _, d := range s.running() {
			d.assignGroups(v)
		}
		backoff.Sleep(ctx, s.cfg.Interval/10)
		awaitSignal(ctx, changed)
	}
	return nil
}

func (s *Service) enabled() []gossip.Backup {
	return slices.DeleteFunc(slices.Clone(s.cfg.Backups()), func(b gossip.Backup) bool { return b.Former || b.Off })
}

// configure starts and stops destinations. One whose settings or recipients have changed starts again.
func (s *Service) configure(ctx context.Context, enabled []gossip.Backup) {
	var operators []ed25519.PublicKey
	if len(enabled)+len(s.running()) > 0 {
		operators = slices.SortedFunc(slices.Values(s.cfg.Operators()), slices.Compare)
	}
	next := map[string]*destination{}
	for _, d := range s.running() {
		sameKeys := slices.EqualFunc(operators, d.operators, slices.Equal)
		if sameKeys && slices.Contains(enabled, d.settings) {
			next[d.settings.Service] = d
			continue
		}
		disabled := sameKeys && slices.ContainsFunc(s.cfg.Backups(), func(b gossip.Backup) bool { return b.Off && b.Service == d.settings.Service })
		if disabled {
			flush(ctx, d)
		}
		d.stop()
		if disabled {
			d.records.finish(ctx)
		}
	}
	for _, b := range enabled {
		if next[b.Service] == nil {
			next[b.Service] = s.startDestination(ctx, b, operators)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.destinations = next
}

func (s *Service) running() []*destination {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.destinations))
}

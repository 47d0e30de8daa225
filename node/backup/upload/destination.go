package upload

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

// These limit the concurrent uploads to a destination, and thereby their memory. Segments have their own limit, so that they
// never wait for full copies.
const (
	maxSegmentUploads = 16
	maxCopyUploads    = 4
	maxFileUploads    = 2
	maxAudits         = 8
)

// destination is this node's work for one S3 service, with fixed settings and recipients.
type destination struct {
	*Service
	settings  gossip.Backup
	operators []ed25519.PublicKey
	log       *slog.Logger

	ready      chan struct{} // closed once site and sealer are set
	connection progress      // says why the destination is not ready
	site       *backup.Site
	sealer     *backup.Sealer

	segments, copies *semaphore.Weighted
	records          recordUploader
	files            fileUploader
	histories        histories
	clock            serviceClock
	requests         requestRate

	audits    *semaphore.Weighted
	siteWake  chan struct{} // starts auditSite
	siteState progress      // has its result

	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu         sync.Mutex // guards the fields below
	groups     map[string]*groupUploader
	stranded   []string  // the functions that have state here although their rules now forbid it
	auditSince time.Time // see requestAudit
}

func (s *Service) startDestination(ctx context.Context, settings gossip.Backup, operators []ed25519.PublicKey) *destination {
	d := &destination{
		Service:   s,
		settings:  settings,
		operators: operators,
		log:       s.cfg.Logger.With("service", settings.Service),
		ready:     make(chan struct{}),
		segments:  semaphore.NewWeighted(maxSegmentUploads),
		copies:    semaphore.NewWeighted(maxCopyUploads),
		audits:    semaphore.NewWeighted(maxAudits),
		siteWake:  make(chan struct{}, 1),
		groups:    map[string]*groupUploader{},
	}
	d.ctx, d.cancel = context.WithCancel(ctx)
	d.records.d, d.files.d, d.histories.d = d, d, d
	d.records.audit = d.newAuditor()
	d.requests.start = time.Now().Add(rateWarmup)
	d.records.changed(time.Now())
	d.work.Go(func() { d.files.run(d.ctx) })
	d.work.Go(func() {
		if d.retry(d.ctx, &d.connection, d.connect) {
			close(d.ready)
			d.work.Go(func() { d.maintain(d.ctx) })
			d.work.Go(func() { d.histories.run(d.ctx) })
			d.work.Go(func() { d.runAudits(d.ctx) })
			d.work.Go(func() { d.records.audit.run(d.ctx) })
			d.records.run(d.ctx)
		}
	})
	return d
}

func (d *destination) stop() {
	d.cancel()
	d.work.Wait()
}

func (d *destination) connect(ctx context.Context) error {
	name := d.settings.Service
	if c, ok := d.cfg.S3[name]; ok && c.Region != d.settings.Region {
		return fmt.Errorf("the node.toml of %s places the S3 service %s in %s, but the backup was enabled for %s: correct s3_services", d.cfg.Self, name, c.Region, d.settings.Region)
	}
	bucket, err := d.openChecked(ctx, name)
	if err != nil {
		return err
	}
	if d.sealer, err = backup.NewSealer(d.cfg.Signer, d.operators, d.settings.Since); err != nil {
		return err
	}
	if d.site, err = backup.NewSite(d.metrics.measure(name, countedBucket{bucket, &d.requests}), d.cfg.Genesis); err != nil {
		return err
	}
	return d.initSite(ctx)
}

// initSite writes the objects by which a reader finds this epoch, unless they are intact.
func (d *destination) initSite(ctx context.Context) error {
	if err := d.site.Init(ctx); err != nil || d.settings.Resolves == 0 {
		return err
	}
	return d.site.Choose(ctx, d.settings.Since)
}

// Check returns the region of an S3 service, or an error if this node cannot back up to it.
func (s *Service) Check(ctx context.Context, name string) (perigee.Region, error) {
	place := func(c blob.S3Config) string { return path.Join(strings.ToLower(c.Endpoint), c.Bucket, c.Prefix) }
	for _, b := range s.enabled() {
		if other, ok := s.cfg.S3[b.Service]; ok && b.Service != name && place(other) == place(s.cfg.S3[name]) {
			return "", fmt.Errorf("the S3 service %s has the same bucket and prefix as %s, which is enabled: give it another prefix", name, b.Service)
		}
	}
	_, err := s.openChecked(ctx, name)
	return s.cfg.S3[name].Region, err
}

func (s *Service) openChecked(ctx context.Context, name string) (Bucket, error) {
	c, ok := s.cfg.S3[name]
	if !ok {
		return nil, fmt.Errorf("node %s has no S3 service named %s: add it to s3_services in its node.toml, and restart the node", s.cfg.Self, name)
	}
	if _, known := s.cfg.View().Desired.Regions.Lookup(c.Region); !known { // it would be in no group that a rule forbids
		return nil, fmt.Errorf("the S3 service %s is in the unknown region %s: correct s3_services in the node.toml of %s", name, c.Region, s.cfg.Self)
	}
	bucket, err := s.cfg.OpenBucket(name, c)
	if err != nil {
		return nil, err
	}
	return bucket, bucket.Check(ctx)
}

func (d *destination) isReady() bool {
	select {
	case <-d.ready:
		return true
	default:
		return false
	}
}

// retry calls attempt until it succeeds, and returns false if ctx ends first.
func (d *destination) retry(ctx context.Context, p *progress, attempt func(context.Context) error) bool {
	for failures := 1; ; failures++ {
		err := attempt(ctx)
		if ctx.Err() != nil {
			return false
		}
		p.setError(err)
		if err == nil {
			return true
		}
		if failures == 2 { // one failure is normal during a failover
			d.log.Warn("continuous backup failed; retrying", "err", err)
		}
		if !backoff.Sleep(ctx, backoff.After(failures, d.cfg.Interval/4, 10*d.cfg.Interval)) {
			return false
		}
	}
}

// allows reports whether a function's hard rules allow its code and state at a destination. The rules of a removed function
// are unknown, so nothing more is uploaded for it. For the name of a cell, its jurisdiction applies too.
func allows(v *perigee.View, name string, b gossip.Backup) (rule string, ok bool) {
	key := group.KeyNamed(name)
	rule, ok = key.MayStore(v, perigee.NodeClaims{Region: b.Region})
	return rule, ok && v.Desired.Functions[key.Function] != nil
}

// groupsOf returns the name of a function, followed by those of its further cells.
func groupsOf(v *perigee.View, function string) []string {
	names := []string{function}
	for _, c := range group.Cells(v, function) {
		if c.Key.Cell != 0 {
			names = append(names, c.Key.String())
		}
	}
	return names
}

// checkRules is allows for the moment before an upload.
func (d *destination) checkRules(function string) error {
	if _, ok := allows(d.cfg.View(), function, d.settings); !ok {
		return fmt.Errorf("%s was removed, or its placement no longer allows %s", function, d.settings.Region)
	}
	return nil
}

// assignGroups runs an uploader for each allowed group that this node leads.
func (d *destination) assignGroups(v *perigee.View) {
	led := d.cfg.Groups.LedCells()
	maps.DeleteFunc(led, func(key group.Key, _ uint64) bool { _, ok := allows(v, key.String(), d.settings); return !ok })
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, u := range d.groups {
		key := group.KeyNamed(name)
		if _, ok := led[key]; !ok || d.cfg.Groups.CellReplica(v, key) != u.replica {
			u.cancel()
			delete(d.groups, name)
		}
	}
	for key := range led {
		if g := d.cfg.Groups.CellReplica(v, key); g != nil && d.groups[key.String()] == nil {
			d.groups[key.String()] = d.startGroup(g)
		}
	}
}

func (d *destination) groupUploaders() map[string]*groupUploader {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.groups)
}

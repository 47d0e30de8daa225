package state

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/state/engine"
)

// expiresParameter in a value's media type gives the Unix time at which the value expires. The media type is stored,
// replicated, exported and backed up with the value, so expiry needs no field of its own in any of those formats.
const expiresParameter = "; perigee-expires="

const sweepInterval = time.Hour

// expiry returns the time at which an entry expires, if it has one.
func expiry(e *engine.Entry) (at time.Time, ok bool) {
	_, value, ok := strings.Cut(e.Type, expiresParameter)
	if !ok {
		return at, false
	}
	value, _, _ = strings.Cut(value, ";")
	seconds, err := strconv.ParseUint(value, 10, 32)
	return time.Unix(int64(seconds), 0), err == nil
}

func expired(e *engine.Entry) bool {
	at, ok := expiry(e)
	return ok && !time.Now().Before(at)
}

// checkExpiry rejects an expiry parameter that would be ignored.
func checkExpiry(e *engine.Entry) error {
	if _, ok := expiry(e); !ok && strings.Contains(strings.ToLower(e.Type), "perigee-expires=") {
		return badRequest("invalid expiry in Content-Type: write %q and the Unix time in seconds", expiresParameter)
	}
	return nil
}

// sweepPeriodically frees the disk space of expired values until ctx ends. Reads hide them before that.
func (s *Service) sweepPeriodically(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(sweepInterval):
			s.sweep(ctx)
		}
	}
}

// sweep deletes the expired values in the buckets whose home is this node. Replicas follow the deletions.
func (s *Service) sweep(ctx context.Context) {
	v := s.cfg.View()
	for function, fn := range v.Desired.Functions {
		p := s.here(function)
		if h, err := Home(v, function); p == nil || err != nil || h.Node != s.cfg.Self.ID {
			continue
		}
		for name, b := range p.all() {
			if _, declared := fn.Live.Manifest.State[name]; !declared {
				continue
			}
			if err := s.sweepBucket(ctx, p, b); err != nil && ctx.Err() == nil {
				s.log.Warn("could not delete expired keys", "function", function, "bucket", name, "err", err)
			}
		}
	}
}

func (s *Service) sweepBucket(ctx context.Context, p *part, b *bucket) error {
	pending := false // an earlier entry expires later, so the next sweep has to start there
	for from := b.swept.Load() + 1; from > 0 && ctx.Err() == nil; {
		page, next, err := b.Scan("", from, maxListed)
		if err != nil {
			return err
		}
		for _, e := range page {
			if _, expires := expiry(e); expires && !expired(e) {
				pending = true
			} else if expires {
				if err := s.deleteExpired(ctx, p, b, e.Key); err != nil {
					return err
				}
			}
			if !pending {
				b.swept.Store(e.Seq)
			}
		}
		from = next
	}
	return nil
}

// deleteExpired deletes a key unless it has been written again. Like a bucket's TTL, this fires no state trigger.
func (s *Service) deleteExpired(ctx context.Context, p *part, b *bucket, key string) error {
	h, err := Home(s.cfg.View(), p.function)
	if err != nil || h.Node != s.cfg.Self.ID {
		return err
	}
	leave, err := s.enter(p, h)
	if err != nil {
		return err
	}
	defer leave()
	defer p.wrote()
	return b.write(ctx, &engine.Entry{Key: key, Removed: true, Quiet: true}, func(current *engine.Entry) bool { return current == nil })
}

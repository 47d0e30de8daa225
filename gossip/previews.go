package gossip

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// A preview expires when its TTL has passed since its latest deployment. Nodes cannot sign a removal, so each node
// decides this by its own clock, unless a majority outvotes that. The desired state thus depends on recordSet.now as
// well as on the records. Nodes agree once all their clocks have passed the deadline.
//
// Expiry never collects the latest deployment. The next deploy lists it as a parent, and it keeps older deployments
// from taking effect when an offline node returns. If that node brings a newer deployment, the preview is live again
// and its secrets are no longer obsolete, so they are replicated back.

// expiredPreviewRevisions is the number of past revisions whose records an expired preview keeps.
const expiredPreviewRevisions = 1

// previewDeadline returns when the preview that a pointer deploys expires, or zero if it does not deploy a preview.
func (l *functionState) previewDeadline(pointer *recordEntry) time.Time {
	rev := l.revisions[pointer.body.(*record.Pointer).Revision]
	if rev == nil || !rev.revision.Manifest.Environment.IsPreview() {
		return time.Time{}
	}
	return pointer.rec.HLC.Time().UTC().Add(time.Duration(rev.revision.Manifest.Environment.TTL))
}

// previewEnd returns when the function ended as a preview, by expiry or removal. It returns zero for a running preview
// and for any other function.
func (l *functionState) previewEnd(now time.Time) time.Time {
	win := l.history.winningDeploy()
	if win == nil {
		return time.Time{}
	}
	if p := win.body.(*record.Pointer); p.Revision.IsZero() && p.EndsPreview {
		return win.rec.HLC.Time().UTC()
	}
	if deadline := l.previewDeadline(win); !now.Before(deadline) {
		return deadline
	}
	return time.Time{}
}

// endPreview drops the function and its secrets if it is a preview that has ended, and returns the secret records.
// Secrets that were set afterwards stay, because they are meant for the next deploy.
func (l *functionState) endPreview(now time.Time, secrets []*recordEntry, auth *authState) (gone []*recordEntry) {
	if l.previewEndedAt = l.previewEnd(now); l.previewEndedAt.IsZero() {
		return nil
	}
	gone = slices.DeleteFunc(slices.Clone(secrets), func(e *recordEntry) bool { return e.rec.HLC.Time().After(l.previewEndedAt) })
	l.liveFunction, l.secrets = nil, reduceSecrets(excludeEntries(secrets, gone), auth)
	return gone
}

// expiredBefore reports whether a pointer deployed a preview that had expired by the time of the next pointer.
func (l *functionState) expiredBefore(pointer, next *recordEntry) bool {
	deadline := l.previewDeadline(pointer)
	return !deadline.IsZero() && !next.rec.HLC.Time().Before(deadline)
}

// summarizePreviews sets the period in which no preview expires, and returns when each ended preview ended.
func (f *reducedState) summarizePreviews(now time.Time) (ended map[string]time.Time) {
	for name, l := range f.functions {
		if at := l.previewEndedAt; !at.IsZero() {
			if ended == nil {
				ended = map[string]time.Time{}
			}
			ended[name] = at
			if at.After(f.lastPreviewEnd) && !at.After(now) {
				f.lastPreviewEnd = at
			}
		} else if fn := l.liveFunction; fn != nil && !fn.Expires.IsZero() {
			if f.nextPreviewExpiry.IsZero() || fn.Expires.Before(f.nextPreviewExpiry) {
				f.nextPreviewExpiry = fn.Expires
			}
		}
	}
	return ended
}

// expirePreviews advances the clock by which previews expire. If the clock was set back, it restores the previews that
// expired too early.
func (c *Core) expirePreviews(now time.Time) {
	c.records.now = now
	switch f := c.state; {
	case now.Before(f.lastPreviewEnd):
		clear(c.obsoleteIDs)
		c.recomputeAllFunctions(f.auth)
	case !f.nextPreviewExpiry.IsZero() && !now.Before(f.nextPreviewExpiry):
		var expired []*recordEntry
		for name, fn := range f.desired.Functions {
			if isExpired(fn, now) {
				expired = append(expired, f.functions[name].history.winningDeploy())
			}
		}
		c.updateDesiredState(expired)
	case len(c.records.domains) > 0 && !now.Truncate(domainClockStep).Equal(f.domainClock):
		c.updateDesiredState(nil)
	}
}

func isExpired(fn *perigee.Function, now time.Time) bool {
	return !fn.Expires.IsZero() && !now.Before(fn.Expires)
}

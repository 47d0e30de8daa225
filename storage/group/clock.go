package group

import (
	"context"
	"maps"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Replicas delete by the time in their leader's commands, so one wrong clock could delete on all of them. A node whose clock
// is not trusted therefore avoids leading, and as a leader proposes nothing that deletes by age.

// clockSettleTime is enough for a node to compare its clock with those of its peers, and for them to learn the result.
const clockSettleTime = 3 * time.Second

// Clock returns Config.Clock.
func (s *Service) Clock() *clustertime.Clock { return s.cfg.Clock }

// MayExpire reports whether upkeep may retire and drop the stores that a View does not declare. A View from before the clock
// was corrected may lack a preview that has not ended.
func (s *Service) MayExpire(v *perigee.View) bool {
	if !s.cfg.Clock.Trusted() {
		return false
	}
	latest := s.cfg.View().Desired
	return latest == v.Desired || maps.EqualFunc(latest.EndedPreviews, v.Desired.EndedPreviews, time.Time.Equal)
}

// clockDiffers reports whether a node, which may be nil, says that its clock differs from those of its peers.
func clockDiffers(p *perigee.Peer) bool {
	return p != nil && time.Duration(p.ClockOff).Abs() > clustertime.Tolerance
}

// clockIsUnsettled reports whether this node's clock may be wrong although clockDiffers is still false on other nodes.
func (s *Service) clockIsUnsettled() bool {
	verdict, age := s.cfg.Clock.Verdict()
	return verdict == clustertime.Uncompared || (verdict != clustertime.Trusted && age < clockSettleTime)
}

// awaitClock delays a call that arrives just after a start or a jump of the clock, until the clock has been compared.
func (s *Service) awaitClock(ctx context.Context) {
	for waited := time.Duration(0); ; waited += leaderPollInterval {
		verdict, age := s.cfg.Clock.Verdict()
		if verdict != clustertime.Uncompared || max(age, waited) >= clockSettleTime || !backoff.Sleep(ctx, leaderPollInterval) {
			return
		}
	}
}

// proposeWithoutEviction refuses a command for which a full bucket would delete the values that seem to have expired.
func (s *Service) proposeWithoutEviction(ctx context.Context, g *replica.Group, c *store.Command) (store.Result, error) {
	size := c.EntryBytes()
	if size == 0 {
		return g.Propose(ctx, c)
	}
	pending := s.unappliedEntryBytes.Add(size)
	defer s.unappliedEntryBytes.Add(-size)
	if err := g.Barrier(ctx); err != nil { // the writes of an earlier leader take space too
		return store.Result{}, err
	}
	var full string
	err := g.View(func(tx *store.Tx) error {
		full = tx.EvictingBucket(c, pending, s.cfg.Clock.Now())
		return nil
	})
	if err != nil {
		return store.Result{}, err
	}
	if full != "" {
		return store.Result{}, RetryLater("bucket %s is full, and %s deletes no expired values while its clock is in doubt: see `perigee status`", full, s.cfg.Self.ID)
	}
	return g.Propose(ctx, c)
}

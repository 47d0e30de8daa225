package group

import (
	"context"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
)

// Idle groups take turns to elect a leader (see package replica), so the replicas must learn which groups have calls.

// hastenInterval is the time between two reminders to the standby of one group.
const hastenInterval = time.Second

// hasten tells this node's replica, if there is one, that its group has a call.
func (s *Service) hasten(key Key) {
	st := s.storage.Load()
	if st == nil {
		return
	}
	if g := st.Replicas.Group(key.String()); g != nil {
		g.Hasten()
	}
}

// hastenMembers is hasten for a call that the primary has not answered. A node without a vote sends its calls only to the
// recorded primary, so if that node fails, the other replicas would not know that calls are waiting.
func (s *Service) hastenMembers(key Key) {
	s.hasten(key)

	v := s.cfg.View()
	h := key.LatestPrimary(v)
	if h == nil || h.Standby == "" || h.Standby == s.cfg.Self.ID || s.isVoter(v, key) {
		return
	}

	s.jobs.start("hasten", key.String(), func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, hastenInterval)
		defer cancel()

		// After a failure, the next unanswered call sends another reminder.
		_, _ = RequestFromPeer(ctx, s.cfg.Control(h.Standby), http.MethodPost, "/state/hasten/"+key.String(), http.NoBody)
		<-ctx.Done()
	})
}

func (s *Service) isVoter(v *perigee.View, key Key) bool {
	g := s.CellReplica(v, key)
	if g == nil {
		return false
	}

	self := g.Status().Member(s.cfg.Self.ID)
	return self != nil && self.Voter
}

func (s *Service) serveHasten(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	s.hasten(KeyIn(r))
	return Respond(r, http.StatusNoContent, http.Header{}, nil), nil
}

// hasSingleInstance implements replica.Config.Urgent. The requests of such a function wait at the gateways, without a call.
func (s *Service) hasSingleInstance(name string) bool {
	fn := s.cfg.View().Desired.Functions[name]
	return fn != nil && fn.Live.Manifest.Isolation == "single"
}

package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// ServeForwarded makes one attempt at a call from another node. If this node is not the primary, the error redirects the
// sender.
func (s *Service) ServeForwarded(c *Call) (*http.Response, error) {
	s.hasten(c.Key())

	v := s.cfg.View()
	c.operation, _ = c.Request.Context().Value(operationKey{}).(*placement.StateOperation)
	c.offer, _ = c.Request.Context().Value(offerKey{}).(offer)
	if c.AllowStale {
		if resp := s.serveStale(v, c); resp != nil {
			return resp, nil
		}
	}
	if primary := s.primaryOf(v, c.Key()); primary != s.cfg.Self.ID {
		return nil, &retryError{text: fmt.Sprintf("%s is not the primary of the state of %s", s.cfg.Self.ID, c.Key()), primary: primary}
	}
	resp, err := s.serveLocal(c)
	switch {
	case err != nil && !c.mayHaveRun && s.isClosed(): // another replica may be about to take over
		return nil, RetryLater("%v", err)
	case c.Kind.CarriesProofs || c.confirmation == replica.Confirmation{}:
	case err == nil:
		resp.Header.Set(headerProof, encodeJSON(c.confirmation))
	default:
		err = confirmedError{err, encodeJSON(c.confirmation)}
	}
	return resp, err
}

// serveLocal makes one attempt to serve a call as the primary.
func (s *Service) serveLocal(c *Call) (*http.Response, error) {
	key, r := c.Key(), c.Request

	// ErrLocked means that the other process of an in-place upgrade has the state directory.
	if _, err := s.Open(); errors.Is(err, ErrLocked) {
		return s.forwardToOtherProcess(c)
	} else if err != nil {
		return nil, err
	}

	s.awaitClock(r.Context()) // replicas expire data by the time in the primary's commands
	v := s.cfg.View()
	if err := s.checkMayServe(v, key, c.Kind); err != nil {
		return nil, err
	}

	if err := s.EnsureOpen(key); err != nil {
		return nil, RetryLater("%v", err) // another member may take over
	}
	g := s.CellReplica(v, key)
	if g == nil {
		return s.serveWithoutReplica(v, c)
	}

	// This replica may still lead although the Primary record, which announces the primary, names a later leader. It then
	// serves nothing until checkRivals has compared the copies.
	if h := key.LatestPrimary(v); leadsDespiteLaterLeader(h, g, s.cfg.Self.ID) {
		return nil, &retryError{text: replacedPrimaryText(key, s.cfg.Self.ID, h), primary: h.Node}
	}

	// A restore from a backup holds calls back while it runs, and afterwards refuses the revisions that it replaced.
	if err := s.checkRestore(v, g, c); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(r.Context(), failoverWait)
	defer cancel()
	c.mayHaveRun = true

	// This runs the kind's handler once and sets c.confirmation. A change of leadership meanwhile does not interrupt the
	// handler. It voids the confirmation's leader, and can fail a read whose sender offered a proof of leadership.
	resp, err := serveInOneTerm(ctx, g, c)
	if _, final := errors.AsType[*StatusError](err); err == nil || final {
		s.count(c) // the primary is placed by its traffic
		if err == nil {
			resp.Header.Set(headerBookmark, PositionOf(g).String())
		}
		return resp, err
	}

	// Any error other than a StatusError is a failure to answer, so the attempt confirms no leadership.
	c.confirmation = replica.Confirmation{}
	if r.Context().Err() != nil {
		return nil, context.Cause(r.Context())
	}
	return nil, s.StorageError(g.Name(), g, err)
}

// checkMayServe returns an error if the View forbids this node to serve a kind of call for a group.
func (s *Service) checkMayServe(v *perigee.View, key Key, kind *Kind) error {
	if !kind.isIn(key) {
		return Errorf(http.StatusBadRequest, "the cell %s holds only Durable Objects", key)
	}
	if !key.isReady(v) {
		return RetryLater("%s does not know the cell %s yet", s.cfg.Self.ID, key)
	}
	if rule, ok := key.mayKeep(v, s.cfg.Self); !ok {
		return RetryLater("the state of %s is leaving %s, which its placement no longer allows (%s)", key, s.cfg.Self.ID, rule)
	}
	if p := v.Observed.Nodes[s.cfg.Self.ID]; p != nil && p.Twin != "" {
		return RetryLater("%s serves no state, because the machine at %s runs a copy of its data directory: stop one of them", s.cfg.Self.ID, p.Twin)
	}
	return nil
}

// PositionOf returns the position of a copy. On the primary, it includes every write that has been answered.
func PositionOf(db interface {
	Progress() (group, applied uint64)
}) bookmark.Position {
	group, applied := db.Progress()
	return bookmark.Position{Group: group, Index: applied}
}

// serveWithoutReplica handles a call to the supposed primary when it has no replica.
func (s *Service) serveWithoutReplica(v *perigee.View, c *Call) (*http.Response, error) {
	h := c.Key().LatestPrimary(v)
	if h == nil || h.Node != s.cfg.Self.ID {
		return nil, RetryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, c.Key())
	}
	if c.Cell != 0 || (!IsLegacyPrimary(h) && !s.legacy.Pending()) {
		if h.Standby == "" && s.hasDamagedCopy(c.Key()) {
			return nil, Errorf(http.StatusServiceUnavailable, "%s", damagedCopyText(c.Key(), h.Node))
		}
		if s.standbyMayBeBehind(v, c.Key(), h) {
			return nil, Errorf(http.StatusServiceUnavailable, "%s", s.missingPrimaryCopyText(v, c.Key(), h))
		}
		return nil, RetryLater("%s", s.missingPrimaryCopyText(v, c.Key(), h))
	}
	return s.legacy.Serve(c)
}

// Write commits a client's command on the primary, provided that all members may store it.
// If needsSpace is set, it refuses the command while the group is short of disk space.
func (s *Service) Write(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error) {
	term, err := FenceWrite(ctx, g)
	if err != nil {
		return store.Result{}, err
	}
	c.Term = cmp.Or(c.Term, term)
	if needsSpace && g.Status().IsLeader {
		if err := s.CheckSpace(g.Status()); err != nil {
			return store.Result{}, err
		}
	}
	for _, m := range g.Status().Members { // the group may not have seen a change of placement yet
		if _, ok := mayStoreOn(s.cfg.View(), KeyOf(g), m.Node); !ok {
			return store.Result{}, replica.ErrNotProposed
		}
	}
	if !s.cfg.Clock.Trusted() {
		return s.proposeWithoutEviction(ctx, g, c)
	}
	return g.Propose(ctx, c)
}

// CheckSpace returns an error unless this node and a majority of the voters have room for new data. A full primary
// that is handing over uses its reserve meanwhile, as a follower would.
func (s *Service) CheckSpace(status replica.Status) error {
	if err := s.cfg.Full(); err != nil && !s.isHandingOver(status) {
		return Errorf(http.StatusInsufficientStorage, "%s, the primary of this state, takes no writes: %v", s.cfg.Self.ID, err)
	}
	full := slices.DeleteFunc(slices.Clone(status.Members), func(m replica.Member) bool {
		return !m.Voter || m.Node == s.cfg.Self.ID || !slices.Contains(status.Target.Full, m.Node)
	})
	if len(full) > 0 && len(full) >= (status.Voters()+1)/2 {
		return Errorf(http.StatusInsufficientStorage, "most replicas of this state have a full disk, such as %s: free space there", full[0].Node)
	}
	return nil
}

// isHandingOver reports whether another voter is about to lead, with a majority that does not include this node.
func (s *Service) isHandingOver(status replica.Status) bool {
	others := slices.DeleteFunc(slices.Clone(status.Members), func(m replica.Member) bool {
		return !m.Voter || !m.Current || m.Node == s.cfg.Self.ID || slices.Contains(status.Target.Full, m.Node)
	})
	hasSuccessor := slices.ContainsFunc(others, func(m replica.Member) bool { return m.Node == status.Target.Leader })
	return hasSuccessor && len(others) > status.Voters()/2
}

// Propose applies operations that this node issues as the primary.
func Propose(ctx context.Context, g *replica.Group, ops ...store.Op) error {
	ctx, cancel := context.WithTimeout(ctx, failoverWait)
	defer cancel()
	_, err := g.Propose(ctx, &store.Command{ID: store.NewRequestID(g.Now()), Ops: ops})
	return err
}

// StorageError converts an error of this node's replica into one for a client.
func (s *Service) StorageError(function string, g *replica.Group, err error) error {
	status := g.Status()
	sole := len(status.Members) == 1 || (status.Voters() == 1 && errors.Is(status.Fault, store.ErrDiskFull))
	switch {
	case errors.Is(err, store.ErrDamaged) && sole, errors.Is(status.Fault, store.ErrDamaged) && sole && !status.IsLeader:
		return Errorf(http.StatusServiceUnavailable, "%s", damagedCopyText(KeyOf(g), s.cfg.Self.ID))
	case status.Fault != nil && sole && !status.IsLeader:
		return Errorf(http.StatusServiceUnavailable, "%s cannot write the state of %s: %v; the write may or may not have been applied", s.cfg.Self.ID, function, status.Fault)
	case errors.Is(err, context.DeadlineExceeded):
		return RetryLater("%s did not reach a majority of the replicas of %s in time", s.cfg.Self.ID, function)
	case !errors.Is(err, replica.ErrNotLeader) && !errors.Is(err, store.ErrClosed) && !errors.Is(err, store.ErrDamaged):
		return err
	case status.Leader == "":
		return RetryLater("the state of %s has no primary, because %s reaches no majority of its replicas: see `perigee state ls %[1]s`", function, s.cfg.Self.ID)
	}
	return &retryError{text: fmt.Sprintf("the primary of the state of %s is changing", function), primary: status.Leader}
}

func damagedCopyText(key Key, node perigee.NodeID) string {
	return fmt.Sprintf("the only current copy of the state of %s, on %s, is damaged: keep its readable keys with `perigee state promote %[1]s --at %[2]s --force`, or restore a backup", key, node)
}

package group

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A move has two steps, so that one that fails does not take effect later. The primary first copies the state to the future
// members. It keeps that intention only in memory, so it ends with the request, the leadership or the process. It then
// stores the new preferred primary, which takes over within moments. If it does not, the previous one is stored again.

const (
	// announceWait is how long Move waits for the new primary's Primary record. The move has succeeded even without one.
	announceWait = 5 * time.Second
	// takeoverWait is how long a node with a current copy may take to become the primary. It allows for a failed transfer.
	takeoverWait = 30 * time.Second
)

// choice is a preferred primary and the reason for it; see store.Settings.
type choice struct {
	Node    perigee.NodeID `json:"node"`
	Chooser string         `json:"chooser,omitempty"`
	Moved   store.Move     `json:"moved,omitzero"`
	// Yields is set for the steps of an automatic move, which must not replace an operator's choice.
	Yields bool `json:"yields,omitempty"`
}

// Move makes another node the primary of a function's state, and returns once it is. No write is lost. The choice is
// permanent: after a failover, the state returns to that node. After an error, the preferred primary is unchanged unless the
// error says otherwise.
func (s *Service) Move(ctx context.Context, key Key, to perigee.NodeID) error {
	var silence error // of a primary that may have received the request
	for failingSince := time.Now(); ; {
		s.hastenMembers(key)
		primary, began := s.primaryOf(s.cfg.View(), key), time.Now()
		var err error
		switch primary {
		case "":
			return fmt.Errorf("move the state of %s: the function has no state", key)
		case s.cfg.Self.ID:
			err = s.moveAsPrimary(ctx, key, choice{Node: to, Chooser: store.ChosenByOperator})
		default:
			_, err = RequestFromPeer(ctx, s.cfg.Control(primary), http.MethodPost, "/state/move/"+key.String()+"?to="+url.QueryEscape(string(to)), nil)
		}
		if err == nil {
			return nil
		}

		refusal, answered := errors.AsType[*StatusError](err)
		_, deposed := errors.AsType[*retryError](err)
		unreachable := !answered && primary != s.cfg.Self.ID
		if unreachable && ctx.Err() == nil {
			silence = fmt.Errorf("the primary %s is unreachable: see `perigee status` for the next step, and whether it had already recorded the move: %w", primary, err)
			err = silence
		} else if time.Since(began) > failoverWait { // it was copying until now
			failingSince = time.Now()
		}

		misdirected := answered && refusal.Status == http.StatusMisdirectedRequest
		repeat := deposed || unreachable || misdirected
		if !repeat || time.Since(failingSince) > s.retryTimeLimit(key, &retryError{unreachable: unreachable}) || !backoff.Sleep(ctx, maxRetryPause) {
			if silence != nil && !unreachable {
				return fmt.Errorf("%w; before that, %w", err, silence)
			}
			return err
		}
	}
}

// moveAsPrimary returns a retryError, and has changed nothing, if this node is not the primary.
func (s *Service) moveAsPrimary(ctx context.Context, key Key, next choice) (err error) {
	to := next.Node
	defer func() {
		if err != nil {
			err = fmt.Errorf("move the state of %s: %w", key, err)
		}
	}()
	if err := s.checkDestination(s.cfg.View(), key, to); err != nil && to != s.cfg.Self.ID {
		return err
	}
	if st := s.storage.Load(); st != nil {
		if _, moving := s.moves.LoadOrStore(key, &to); moving && next.Yields {
			return errors.New("an operator is moving it")
		}
		s.moves.Store(key, &to)
		st.Replicas.Replan()
		defer st.Replicas.Replan()
		defer s.moves.CompareAndDelete(key, &to)
	}
	before, err := s.copyForMove(ctx, key, to)
	if err != nil {
		return err
	}
	before.Yields = next.Yields
	if before == next {
		return s.awaitTakeover(ctx, key, to)
	}
	if err = s.prefer(ctx, key, next); err == nil {
		err = s.awaitTakeover(ctx, key, to)
	}
	if err == nil {
		return nil
	}
	// The causes are not wrapped, because a retryError would make the caller start again.
	if undoErr := s.prefer(context.WithoutCancel(ctx), key, before); undoErr != nil {
		return fmt.Errorf("%v; the move could not be canceled (%v), so %s may still take over: to prevent that, run `perigee state move %s %s`", err, undoErr, to, key, s.cfg.Self.ID)
	}
	return fmt.Errorf("%v; the move was canceled", err)
}

// copyForMove returns the preferred primary once all members that a move needs have a current copy, and the destination
// has loaded any code that runs at the primary.
func (s *Service) copyForMove(ctx context.Context, key Key, to perigee.NodeID) (choice, error) {
	for unavailableSince, copyingAt := time.Now(), time.Now(); ; {
		v := s.cfg.View()
		g := s.CellReplica(v, key)
		if g != nil && g.Status().Fault != nil && len(g.Status().Members) == 1 {
			// The only copy is damaged or cannot write. No other member can take over, so a retry would not help.
			return choice{}, g.Status().Fault
		}
		if g == nil || !g.Status().IsLeader {
			return choice{}, RetryLater("%s is not the primary of this state: see `perigee status`", s.cfg.Self.ID)
		}

		status := g.Status()

		// A move is only in s.moves while it copies. A later move that has already finished shows in the settings.
		destination := perigee.NodeID(status.Settings.Primary)
		if latest, ok := s.moves.Load(key); ok {
			destination = *latest.(*perigee.NodeID)
		}
		if destination != to {
			return choice{}, errors.New("another move has replaced this one")
		}

		if err := s.checkDisk(status, to); err != nil && to != s.cfg.Self.ID {
			return choice{}, err
		}

		if err := s.checkRoomForMove(key, status, to); err != nil {
			return choice{}, err
		}

		// This loop only waits: planWithMove causes the copying. Apart from the destination, a member that already votes may
		// lag. lacksCode holds only for code that runs at the primary and that this node has loaded itself.
		future := s.planAfterMove(key, status, to)
		lacksCopy := func(node perigee.NodeID) bool {
			m := status.Member(node)
			return m == nil || (!m.Current && (node == to || !m.Voter))
		}
		isReady := func() bool {
			return future.Leader == to && !lacksCode(v, key.Function, s.cfg.Self.ID, to) && !slices.ContainsFunc(future.Voters, lacksCopy)
		}
		if to == s.cfg.Self.ID || isReady() {
			// This is the preference from before the move, which the caller restores if the takeover fails.
			return choice{
				Node:    perigee.NodeID(status.Settings.Primary),
				Chooser: status.Settings.Chooser,
				Moved:   status.Settings.Moved,
			}, nil
		}

		// codeWait counts only the time in which the destination has the data but not the code.
		if lacksCopy(to) || !lacksCode(v, key.Function, s.cfg.Self.ID, to) {
			copyingAt = time.Now()
		} else if time.Since(copyingAt) > codeWait {
			return choice{}, fmt.Errorf("%s has not loaded the function within %v: see `perigee show %s`; the move was canceled", to, codeWait, key)
		}

		err := s.checkDestination(v, key, to)
		if m := status.Member(to); err == nil && m != nil && !m.SilentSince.IsZero() {
			err = fmt.Errorf("%s does not respond to the primary %s: check the network between them", to, s.cfg.Self.ID)
		}
		if err == nil {
			unavailableSince = time.Now()
		} else if time.Since(unavailableSince) > failoverWait {
			return choice{}, fmt.Errorf("%w; the move was canceled", err)
		}

		if !backoff.Sleep(ctx, leaderPollInterval) {
			return choice{}, fmt.Errorf("%w; the move was canceled", context.Cause(ctx))
		}
	}
}

// planAfterMove returns the membership that a group will have once a node is its preferred primary.
func (s *Service) planAfterMove(key Key, status replica.Status, to perigee.NodeID) replica.Target {
	status.Settings.Primary, status.Settings.Region = string(to), nodeRegion(s.cfg.View(), to)
	if key.Cell != 0 { // nobody else moves a cell away from its anchor
		status.Settings.Chooser = store.ChosenByOperator
	}
	return s.planMembers(key, status)
}

// planWithMove implements replica.Config.Plan. It adds the future members of a move as learners.
func (s *Service) planWithMove(key Key, status replica.Status) replica.Target {
	t := s.planMembers(key, status)
	if to, moving := s.moves.Load(key); moving && len(t.Voters) > 0 {
		destination := *to.(*perigee.NodeID)
		future := s.planAfterMove(key, status, destination)
		if slices.Contains(future.Learners, destination) { // it votes only once it has loaded the code
			future.Voters = append(future.Voters, destination)
		}
		for _, node := range future.Voters {
			if !slices.Contains(t.Voters, node) && !slices.Contains(t.Learners, node) {
				t.Learners = append(t.Learners, node)
			}
		}
	}
	return t
}

// prefer stores the preferred primary through whichever node leads the group.
func (s *Service) prefer(ctx context.Context, key Key, c choice) error {
	ctx, cancel := context.WithTimeout(ctx, 2*failoverWait)
	defer cancel()
	request, _ := json.Marshal(c) // only strings and numbers
	_, err := s.FetchCell(ctx, key, "/state/prefer/"+key.String(), request, func() ([]byte, error) {
		return nil, s.preferAsPrimary(ctx, key, c)
	})
	return err
}

func (s *Service) preferAsPrimary(ctx context.Context, key Key, c choice) error {
	g := s.CellReplica(s.cfg.View(), key)
	if g == nil {
		return RetryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, key)
	}
	op := store.Op{Kind: store.OpSetPrimary, Key: string(c.Node), Type: c.Chooser}
	op.Value, _ = json.Marshal(store.PrimaryDetails{Move: c.Moved, Region: nodeRegion(s.cfg.View(), c.Node)}) // only strings and numbers
	if c.Yields {
		op.IfMatch = []string{store.ChosenAutomatically}
	}
	if err := Propose(ctx, g, op); err != nil {
		return s.StorageError(g.Name(), g, err)
	}
	return nil
}

// awaitTakeover waits until the preferred primary leads.
func (s *Service) awaitTakeover(ctx context.Context, key Key, to perigee.NodeID) error {
	for began, availableAt, followingAt := time.Now(), time.Now(), time.Now(); ; {
		v := s.cfg.View()
		leads := s.primaryOf(v, key) == to
		if h := key.LatestPrimary(v); leads && h != nil && h.Node == to {
			return nil
		}
		if leads = leads || (s.CellReplica(v, key) == nil && s.leadsUnannounced(ctx, key, to)); !leads {
			followingAt = time.Now()
		}
		err := s.checkDestination(v, key, to)
		limit := takeoverWait
		if fn := v.Desired.Functions[key.Function]; fn != nil && len(fn.Live.Manifest.Workflows) > 0 {
			limit += replica.MaxStepDrain
		}
		switch {
		case time.Since(followingAt) > announceWait:
			return nil
		case err == nil && !leads && time.Since(began) > limit:
			return fmt.Errorf("%s has not taken over within %v: see `perigee status`", to, limit)
		case err == nil:
			availableAt = time.Now()
		case time.Since(availableAt) > failoverWait:
			return err
		}
		if !backoff.Sleep(ctx, leaderPollInterval) {
			return context.Cause(ctx)
		}
	}
}

// leadsUnannounced asks a node whether it leads a function's group. It is for a former member, which gets no other news.
func (s *Service) leadsUnannounced(ctx context.Context, key Key, node perigee.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, primaryDownWait)
	defer cancel()
	_, err := RequestFromPeer(ctx, s.cfg.Control(node), http.MethodGet, "/state/replication/"+key.String(), nil)
	return backoff.Sleep(ctx, maxRetryPause) && err == nil
}

func (s *Service) checkDestination(v *perigee.View, key Key, to perigee.NodeID) error {
	p := v.Observed.Nodes[to]
	if p == nil {
		return fmt.Errorf("there is no node %s", to)
	}
	switch rule, allowed := key.MayStore(v, p.NodeClaims); {
	case !allowed:
		return fmt.Errorf("node %s may not store this state: %s", to, rule)
	case v.Desired.Functions[key.Function] == nil:
		return errors.New("the function was removed, so its placement rules are unknown: deploy it again, or export its buckets")
	case !isAvailable(v, p):
		return fmt.Errorf("%s is down, stopping or out of disk space: see `perigee node ls`", to)
	case clockDiffers(p) && s.cfg.Clock.Trusted():
		return fmt.Errorf("the clock of %s differs from those of the other nodes: correct it (NTP)", to)
	}
	return nil
}

func (s *Service) serveMove(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	err := s.moveAsPrimary(r.Context(), KeyIn(r), choice{Node: perigee.NodeID(r.URL.Query().Get("to")), Chooser: store.ChosenByOperator})
	if retry, deposed := errors.AsType[*retryError](err); deposed {
		return nil, retry
	}
	return respondWithOutcome(r, err)
}

func (s *Service) servePrefer(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	var c choice
	if err := json.NewDecoder(io.LimitReader(r.Body, 4<<10)).Decode(&c); err != nil {
		return nil, Errorf(http.StatusBadRequest, "invalid choice of a primary: %v", err)
	}
	return Respond(r, http.StatusNoContent, http.Header{}, nil), s.preferAsPrimary(r.Context(), KeyIn(r), c)
}

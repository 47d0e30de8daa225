package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// The primary of cell 0 creates a cell in three steps:
//
//  1. It commits a pending entry with the cell's number and the ID of its Raft group, and publishes the registry.
//  2. The anchor founds that group, announces itself and adds the other members.
//  3. The primary commits the entry as ready if it still has that ID, and publishes the registry again.
//
// A cell takes calls only after step 3, so the minority of a partition cannot create a rival. After a crash or a failure, any
// primary starts again at step 1 with a higher ID. That supersedes the earlier attempt, which has no data. No ID is founded
// twice, and a ready cell is founded again only after it has retired.

const (
	// foundCellTimeout bounds one attempt at all three steps.
	foundCellTimeout = 30 * time.Second
	// A failed attempt is repeated after a delay that grows, because each attempt publishes a record.
	minCellRetryDelay = 250 * time.Millisecond
	maxCellRetryDelay = time.Minute
)

// cellRequest identifies a cell that may have no number yet.
type cellRequest struct {
	function     string
	anchor       perigee.NodeID
	jurisdiction objectid.Jurisdiction
}

func (r cellRequest) matches(c perigee.Cell) bool {
	return c.Anchor == r.anchor && c.Jurisdiction() == byte(r.jurisdiction) && !isRetired(c)
}

// EnsureCell returns the cell for a jurisdiction's objects at an anchor, and creates it if necessary. A new cell has all its
// members and is in this node's View. It works on any node. A creation that has begun continues after an error.
func (s *CellService) EnsureCell(ctx context.Context, function string, anchor perigee.NodeID, j objectid.Jurisdiction) (Key, error) {
	if key, ok := CellAt(s.cfg.View(), function, anchor, j); ok && key.LatestPrimary(s.cfg.View()) != nil {
		return key, checkDirectory(s.cfg.View(), function, j)
	}
	var key Key
	err := CheckNewCell(s.cfg.View(), function, anchor, j)
	if err == nil {
		query := url.Values{"anchor": {string(anchor)}, "jurisdiction": {j.String()}}
		key, err = s.requestCell(ctx, function, "/state/new-cell/"+function+"?"+query.Encode(), func(ctx context.Context) (Key, error) {
			return s.ensureCellAsPrimary(ctx, cellRequest{function, anchor, j})
		})
	}
	if err := cmp.Or(checkDirectory(s.cfg.View(), function, j), err); err != nil {
		return Key{}, fmt.Errorf("create a cell of %s on %s: %w", function, anchor, err)
	}
	return key, nil
}

// requestCell asks the primary of cell 0 for a cell, and waits until that is in this node's View.
func (s *CellService) requestCell(ctx context.Context, function, path string, local func(context.Context) (Key, error)) (Key, error) {
	ctx, cancel := context.WithTimeout(ctx, foundCellTimeout+failoverWait)
	defer cancel()
	name, err := s.groups.Fetch(ctx, function, path, nil, func() ([]byte, error) {
		key, err := local(ctx)
		return []byte(key.String()), err
	})
	if err != nil {
		return Key{}, err
	}
	key := KeyNamed(string(name))
	for began := time.Now(); ; {
		_, err := key.Primary(s.cfg.View())
		if err == nil || time.Since(began) > failoverWait || !backoff.Sleep(ctx, leaderPollInterval) {
			return key, err
		}
	}
}

func (s *CellService) serveNewCell(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	j, err := objectid.ParseJurisdiction(r.URL.Query().Get("jurisdiction"))
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, "%v", err)
	}
	key, err := s.ensureCellAsPrimary(r.Context(), cellRequest{r.PathValue("function"), perigee.NodeID(r.URL.Query().Get("anchor")), j})
	return Respond(r, http.StatusOK, http.Header{}, []byte(key.String())), err
}

// ensureCellAsPrimary starts the creation of a cell, and waits until it is published or an attempt has failed.
func (s *CellService) ensureCellAsPrimary(ctx context.Context, r cellRequest) (Key, error) {
	for {
		v := s.cfg.View()
		g, err := s.groups.leadingReplica(r.function)
		if err != nil {
			return Key{}, err
		}
		if key, ok := CellAt(v, r.function, r.anchor, r.jurisdiction); ok {
			return key, nil
		}
		if failure, ok := s.failures.Load(r); ok {
			return Key{}, Errorf(http.StatusServiceUnavailable, "%v", failure)
		}
		if status := g.Status(); !slices.ContainsFunc(status.Settings.Cells.All(), r.matches) {
			err = CheckNewCell(v, r.function, r.anchor, r.jurisdiction)
			if err == nil && s.groups.replicatesAsync(v, Main(r.function), status) {
				err = asyncCellsError(r.function)
			}
			if err != nil {
				return Key{}, Errorf(http.StatusConflict, "%v", err)
			}
			s.startCell(g, r)
		}
		if !backoff.Sleep(ctx, leaderPollInterval) {
			return Key{}, context.Cause(ctx)
		}
	}
}

// startCell creates a cell in the background, for as long as this node leads g, which is cell 0.
func (s *CellService) startCell(g *replica.Group, r cellRequest) {
	s.groups.jobs.start("create cell", fmt.Sprint(r), func(ctx context.Context) {
		defer s.failures.Delete(r)
		isDue := func() bool {
			v := s.cfg.View()
			if ctx.Err() != nil {
				return false
			}
			stillLeads := g.Status().IsLeader && s.groups.ReplicaOf(v, r.function) == g
			return stillLeads && v.Desired.Functions[r.function] != nil
		}

		for delay := minCellRetryDelay; isDue(); delay = min(2*delay, maxCellRetryDelay) {
			err := s.createCell(ctx, g, r)
			if err == nil || !isDue() {
				return
			}
			if !errors.Is(err, replica.ErrNotLeader) { // the leadership or the members are changing
				s.failures.Store(r, err)
				s.log.Warn("cannot create a cell; retrying", "function", r.function, "peer", r.anchor, "err", err)
			}
			backoff.Sleep(ctx, delay)
		}
	})
}

// createCell makes one attempt at the three steps.
func (s *CellService) createCell(ctx context.Context, g *replica.Group, r cellRequest) error {
	ctx, cancel := context.WithTimeout(ctx, foundCellTimeout)
	defer cancel()
	var cell perigee.Cell
	var founder perigee.NodeID
	err := s.changeRegistry(ctx, g, func(registry *perigee.CellRegistry) (_ *perigee.CellRegistry, err error) {
		cell = r.nextAttempt(s.cfg.View(), registry, g.Status().Group)
		if !cell.Pending {
			return nil, nil
		}
		founder, err = founderOf(s.cfg.View(), r.function, cell)
		return withPending(registry, cell), err
	})
	if err != nil || !cell.Pending {
		return err
	}
	key := Key{r.function, cell.Number}
	if founder == s.cfg.Self.ID {
		err = s.foundCell(ctx, key, cell.Group)
	} else {
		_, err = RequestFromPeer(ctx, s.cfg.Control(founder), http.MethodPost, fmt.Sprintf("/state/found-cell/%s?group=%d", key, cell.Group), nil)
	}
	if err != nil {
		return fmt.Errorf("start its group on %s: %w", founder, err)
	}
	return s.changeRegistry(ctx, g, func(registry *perigee.CellRegistry) (*perigee.CellRegistry, error) {
		ready, _ := registry.Find(cell.Number)
		if ready != cell {
			return nil, errors.New("another attempt has replaced this one")
		}
		_, recorded := registry.Directory(cell.Jurisdiction())
		ready.Pending, ready.Directory = false, !recorded && !residesIn(s.cfg.View(), r.function, r.jurisdiction)
		err := g.View(func(tx *store.Tx) error { // the function may have been removed, and deployed again without its residency
			ready.Directory = ready.Directory && !tx.HasObjectIn(r.jurisdiction)
			return nil
		})
		return registry.With(ready), err
	})
}

func withPending(registry *perigee.CellRegistry, cell perigee.Cell) *perigee.CellRegistry {
	next := registry.With(cell)
	next.Since = cmp.Or(next.Since, time.Now().UnixMilli())
	return next
}

// nextAttempt returns the entry for step 1, or the existing one if that is ready. Its ID is at least that of cell 0, which
// orders the cells of two rival or successive groups in the same way as those groups.
func (r cellRequest) nextAttempt(v *perigee.View, registry *perigee.CellRegistry, mainGroup uint64) perigee.Cell {
	cell := perigee.Cell{Number: firstCell(r.function, r.jurisdiction).Cell, Anchor: r.anchor, Pending: true}
	if p := v.Observed.Nodes[r.anchor]; p != nil {
		cell.Region = p.Region
	}
	for _, c := range activeCells(registry) {
		if c.Number == cell.Number {
			cell.Number++
		}
	}
	retired, _ := registry.Find(cell.Number)
	cell.Group = retired.Group
	if i := slices.IndexFunc(registry.All(), func(c perigee.Cell) bool { return r.matches(c) && c.Pending }); i >= 0 {
		cell = registry.Cells[i]
	} else if i := slices.IndexFunc(registry.All(), r.matches); i >= 0 {
		return registry.Cells[i]
	}
	cell.Group = max(cell.Group+1, mainGroup, deletedBelow(registry), Key{r.function, cell.Number}.highestGroup(v)+1)
	return cell
}

// founderOf returns the anchor of a pending cell, or else the nearest node that can stand in for it.
func founderOf(v *perigee.View, function string, cell perigee.Cell) (perigee.NodeID, error) {
	nodes := availableNodes(v, Key{function, cell.Number})
	if len(nodes) == 0 {
		return "", errors.New("no node that may store it is up: see `perigee node ls`")
	}
	return slices.MinFunc(nodes, func(a, b *perigee.Peer) int {
		return cmp.Or(compareBool(a.ID != cell.Anchor, b.ID != cell.Anchor), cmp.Compare(estimateRTT(v, cell.Region, a.Region), estimateRTT(v, cell.Region, b.Region)), cmp.Compare(a.ID, b.ID))
	}).ID, nil
}

// changeRegistry commits and publishes the result of edit, unless that is nil. It calls edit again if another change came first.
func (s *CellService) changeRegistry(ctx context.Context, g *replica.Group, edit func(*perigee.CellRegistry) (*perigee.CellRegistry, error), also ...store.Op) error {
	for {
		next, err := edit(g.Status().Settings.Cells)
		if next == nil || err != nil {
			return err
		}
		ops := append([]store.Op{store.SetCellsOp(next)}, also...)
		result, err := s.groups.Write(ctx, g, &store.Command{ID: store.NewRequestID(g.Now()), Ops: ops}, false)
		if err != nil {
			return err
		}
		if result.Failure != store.Succeeded && (result.Failure != store.ConditionFailed || result.Failed > 0) {
			return fmt.Errorf("record the cells of %s: failure %d", g.Name(), result.Failure)
		}
		for versionOf(g.Status().Settings.Cells) < next.Version { // a replica answers before it updates its Status
			if !backoff.Sleep(ctx, minRetryPause) {
				return context.Cause(ctx)
			}
		}
		if result.Failure == store.Succeeded {
			return s.groups.announcePrimary(ctx, g)
		}
	}
}

func versionOf(r *perigee.CellRegistry) uint64 {
	if r == nil {
		return 0
	}
	return r.Version
}

func (s *CellService) serveFoundCell(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	group, err := strconv.ParseUint(r.URL.Query().Get("group"), 10, 64)
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, "invalid group ID: %v", err)
	}
	ctx, cancel := context.WithTimeout(r.Context(), foundCellTimeout)
	defer cancel()
	return respondWithOutcome(r, s.foundCell(ctx, KeyIn(r), group))
}

// foundCell is step 2. It refuses a request that arrives after its attempt has ended.
func (s *CellService) foundCell(ctx context.Context, key Key, group uint64) error {
	st, err := s.groups.AwaitStorage(ctx)
	if err != nil {
		return err
	}
	if entry := s.awaitEntry(ctx, key, group); entry.Group != group || !entry.Pending {
		return fmt.Errorf("the records on %s do not ask for this cell", s.cfg.Self.ID)
	}
	if rule, ok := key.MayStore(s.cfg.View(), s.cfg.Self); !ok {
		return fmt.Errorf("%s may not store this cell (%s)", s.cfg.Self.ID, rule)
	}
	db, err := st.Replicas.Stage()
	if err != nil {
		return err
	}
	defer st.Replicas.Discard(db)
	err = db.Update(store.NoSync, func(tx *store.Tx) error {
		tx.SetSettings(store.Settings{Number: generationOf(group), Chooser: store.ChosenAutomatically})
		s.groups.prepareFork(key, group, false, tx)
		if len(key.allClaims(s.cfg.View())) > 0 { // other cells may still refuse the tickets of a predecessor
			tx.StartClock(uint64(time.Now().UnixMicro()))
		}
		return s.cfg.Full()
	})
	if err != nil {
		return err
	}
	if err := st.Replicas.FoundAfter(key.replacedOrigin(s.cfg.View(), true), key.String(), group, db); err != nil {
		return err
	}
	if err := s.groups.announceOnceLeader(ctx, key); err != nil {
		return err
	}
	return s.awaitMembers(ctx, key, group)
}

// awaitMembers waits until a group that this node has founded is as safe as it is going to be.
func (s *CellService) awaitMembers(ctx context.Context, key Key, group uint64) error {
	for {
		g := s.groups.CellReplica(s.cfg.View(), key)
		if g == nil || g.Status().Group != group {
			return fmt.Errorf("%s no longer has the cell", s.cfg.Self.ID)
		}

		status := g.Status()
		allJoined := status.Settled && len(status.Target.Voters) > 0
		handedOver := status.Leader != "" && status.Leader != s.cfg.Self.ID
		if allJoined || handedOver {
			return s.groups.announcePrimary(ctx, g) // with its standby
		}
		if !backoff.Sleep(ctx, leaderPollInterval) {
			return fmt.Errorf("not all of %v have joined it: check the network between them", status.Target.Voters)
		}
	}
}

// cellWarnings reports the cells that this node fails to create.
func (s *CellService) cellWarnings(function string) (warnings []string) {
	for entry, err := range s.failures.Range {
		if r := entry.(cellRequest); Main(r.function).isSelectedBy(function) {
			warnings = append(warnings, fmt.Sprintf("%s cannot create a cell for the Durable Objects or tenants of %s on %s, and keeps trying: %v", s.cfg.Self.ID, r.function, r.anchor, err))
		}
	}
	return warnings
}

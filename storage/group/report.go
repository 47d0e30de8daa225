package group

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Report describes the replicas on one node. It contains no keys or values, so any node may request it.
type Report struct {
	Functions map[string]LocalReplica `json:"functions,omitempty"`
	Warnings  []string                `json:"warnings,omitempty"` // problems that concern no current replica, or all of them
	SetAside  []AsideCopy             `json:"set_aside,omitempty"`
	Repairs   []replica.Repair        `json:"repairs,omitempty"`

	// Cells are the replicas of further cells, by Key.String.
	Cells map[string]LocalReplica `json:"cells,omitempty"`

	// RetiredCells has the ID of the closed Raft group of each cell that the node knows to have retired, by Key.String.
	RetiredCells map[string]uint64 `json:"retired_cells,omitempty"`

	// ReadReplicas are by function. They are not in Functions, because nothing may count on them or promote them.
	ReadReplicas map[string]ReadReplica `json:"read_replicas,omitempty"`
}

// Replica returns the node's replica of a function's state or of a further cell, such as chat@3.
func (r Report) Replica(name string) LocalReplica { return r.replicasLike(KeyNamed(name))[name] }

func (r Report) replicasLike(key Key) map[string]LocalReplica {
	if key.Cell != 0 {
		return r.Cells
	}
	return r.Functions
}

// LocalReplica describes the replica of one function's state that a node has, or should have.
type LocalReplica struct {
	Replication *perigee.Replication `json:"replication,omitempty"` // set only by the primary
	Warning     string               `json:"warning,omitempty"`     // as in Service.Warnings
	Lost        bool                 `json:"lost,omitempty"`        // see Service.LostHere

	// The remaining fields are zero unless the node has a copy in the current format.
	Group      uint64            `json:"group,omitempty"` // changes with every promotion or restore
	Term       uint64            `json:"term,omitempty"`
	Applied    uint64            `json:"applied,omitempty"`  // index of the last applied log entry
	Confirmed  time.Time         `json:"confirmed,omitzero"` // when the copy was last known to be up to date
	Members    []perigee.Replica `json:"members,omitempty"`  // without Current
	Async      bool              `json:"async,omitempty"`    // writes do not wait for another node
	Leader     perigee.NodeID    `json:"leader,omitempty"`
	Leaderless bool              `json:"leaderless,omitempty"` // it has known no primary for longer than an election takes
	Faulty     bool              `json:"faulty,omitempty"`     // it is damaged or cannot be written
	Damaged    bool              `json:"damaged,omitempty"`
	Outdated   bool              `json:"outdated,omitempty"` // it leads, but serves nothing because another node was the primary later
	Abstains   bool              `json:"abstains,omitempty"` // it is from an old copy of its disk, and does not vote until it has caught up
	Origin     replica.Origin    `json:"origin,omitzero"`
	Restore    store.Restore     `json:"restore,omitzero"` // it is pending while the data is on hold

	// These are set only by the primary.
	Full    []string     `json:"full,omitempty"`    // see Kind.Full
	Removed []string     `json:"removed,omitempty"` // see Kind.Removed
	Losses  []store.Loss `json:"losses,omitempty"`  // of the last salvage, however long ago
	NoRoom  []NoRoom     `json:"no_room,omitempty"` // the replicas that are missing for lack of disk space
}

// HasCopy reports whether the node has a copy in the current format, which may be damaged.
func (r LocalReplica) HasCopy() bool { return r.Group != 0 }

// Report describes this node's replicas of a function or of one cell, or all its replicas if function is "". It contacts
// no other node.
func (s *Service) Report(function string) Report {
	v, self := s.cfg.View(), s.cfg.Self.ID
	r := Report{Functions: map[string]LocalReplica{}, Cells: map[string]LocalReplica{}}
	st, err := s.OpenExisting()
	if err != nil && !s.Upgrading() {
		r.Warnings = []string{fmt.Sprintf("%s cannot open its state directory: %v", self, err)}
		return r
	}
	if st != nil { // describeReplica reports the failures
		_ = st.Replicas.EnsureAllOpen(func(name string) bool { return KeyNamed(name).isSelectedBy(function) })
	}

	if warning := s.legacy.Warning(""); warning != "" {
		r.Warnings = []string{warning}
	}
	r.Warnings, r.SetAside = slices.Concat(r.Warnings, s.claimWarnings(v, function), s.cells.cellWarnings(function)), s.asideCopies(v, st, function)
	for _, k := range s.kinds {
		if k.Warnings != nil && function == "" {
			r.Warnings = append(r.Warnings, k.Warnings()...)
		}
	}
	r.Repairs = s.repairs(v, st, function)
	r.ReadReplicas = s.ReadReplicas(function)
	r.RetiredCells = closedGroups(v, function)
	for _, key := range Keys(v) {
		if !key.isSelectedBy(function) {
			continue
		}
		if local := s.describeReplica(v, key, err == nil); local.HasCopy() || local.Lost || local.Warning != "" {
			r.replicasLike(key)[key.String()] = local
		}
	}
	return r
}

// claimWarnings reports the groups that this node leads without the cluster's records saying so.
func (s *Service) claimWarnings(v *perigee.View, function string) (warnings []string) {
	for entry, err := range s.claimErrors.Range {
		key := entry.(Key)
		g := s.CellReplica(v, key)
		if g == nil || !key.isSelectedBy(function) {
			continue
		}
		if g.Status().IsLeader && claimIsOutdated(key.LatestPrimary(v), g.Status(), s.cfg.Self.ID) {
			warnings = append(warnings, fmt.Sprintf("%s cannot announce that it is the primary of the state of %s, so requests and triggers may fail until it can: %v", s.cfg.Self.ID, key, err))
		}
	}
	return warnings
}

// describeReplica describes one function. opened is false while another process has the state directory.
func (s *Service) describeReplica(v *perigee.View, key Key, opened bool) (r LocalReplica) {
	if err := s.EnsureOpen(key); err != nil {
		return LocalReplica{Warning: err.Error()}
	}

	// h is the cluster's record of the primary, or nil if there is no state. g is the local replica, or nil if that is
	// missing or superseded. Legacy state is in an earlier release's embedded NATS, and has to be converted.
	self, h, g := s.cfg.Self.ID, key.LatestPrimary(v), s.CellReplica(v, key)
	conversionWarning := s.legacy.Warning(key.String())
	r.Lost = s.LostHere(key)

	switch {
	case h == nil:
		return r
	case g != nil && leadsDespiteLaterLeader(h, g, self):
		r.Warning, r.Outdated = replacedPrimaryText(key, self, h), true
	case g != nil:
		r.Warning = s.replicaWarning(v, key, g.Status())
	case h.Node == self && conversionWarning != "":
		r.Warning = conversionWarning
	case r.Lost && s.hasDamagedCopy(key):
		r.Warning = damagedCopyText(key, self)
	case h.Node == self && !IsLegacyPrimary(h) && opened:
		r.Warning = s.missingPrimaryCopyText(v, key, h)

		// The damaged copy matters only if it may have writes that the standby lacks.
		r.Damaged = s.standbyMayBeBehind(v, key, h) && s.hasDamagedCopy(key)
	}
	if g == nil {
		return r
	}

	status := g.Status()
	r.Faulty, r.Damaged = status.Fault != nil, errors.Is(status.Fault, store.ErrDamaged)
	if !status.HasData && !r.Damaged { // a new member that awaits its first snapshot
		return r
	}

	r.Group, r.Term, r.Applied = status.Group, status.Term, status.Applied
	r.Confirmed, r.Leader = g.Confirmed(), status.Leader
	r.Async = s.replicatesAsync(v, key, status)
	r.Origin, r.Abstains = status.Origin, status.Abstains
	r.Restore = status.Settings.Restore
	r.Restore.Pending = s.OnHold(v, g) // the stored flag may still be set after the restore has taken effect
	r.Leaderless = status.Leader == "" && time.Since(status.Leaderless) > electionWait
	for _, m := range status.Members {
		r.Members = append(r.Members, perigee.Replica{Node: m.Node, Voter: m.Voter})
	}

	// A leader that may have been replaced serves nothing, so it must not be reported as one.
	if r.Outdated {
		r.Confirmed, r.Leader = time.Time{}, ""
	} else if status.IsLeader {
		s.addPrimaryDetails(v, key, g, &r)
	}
	return r
}

// addPrimaryDetails fills in the fields of r that only the primary reports.
func (s *Service) addPrimaryDetails(v *perigee.View, key Key, g *replica.Group, r *LocalReplica) {
	if replication, err := s.localReplication(v, key); err == nil {
		r.Replication = &replication
	}
	r.NoRoom = s.missingCopies(v, key, g.Status())

	contents, err := g.Summary()
	if err != nil {
		return // the replica reports its own faults
	}
	r.Losses = contents.Losses
	for _, k := range s.kinds {
		if k.Removed != nil && k.isIn(key) {
			r.Removed = append(r.Removed, k.Removed(v, g, contents)...)
		}
		if k.Full != nil && k.isIn(key) {
			r.Full = append(r.Full, k.Full(v, g, contents)...)
		}
	}
}

func (s *Service) reportOf(ctx context.Context, node perigee.NodeID, function string) (r Report, err error) {
	if node == s.cfg.Self.ID {
		return s.Report(function), nil
	}
	body, err := RequestFromPeer(ctx, s.cfg.Control(node), http.MethodGet, "/state/report?function="+function, nil)
	if err == nil {
		err = json.Unmarshal(body, &r)
	}
	return r, err
}

func (s *Service) serveReport(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return RespondJSON(r, s.Report(r.URL.Query().Get("function")))
}

// LegacyReplication describes state that is still in the format of an earlier release. It returns nil for other state.
func LegacyReplication(v *perigee.View, function string) *perigee.Replication {
	if h := LatestPrimary(v, function); h != nil && IsLegacyPrimary(h) {
		return new(legacyReplication(v, function, h))
	}
	return nil
}

// LostHere reports whether this node should have the only copy of a function's state, and that copy is missing or
// damaged.
func (s *Service) LostHere(key Key) bool {
	v := s.cfg.View()
	h := key.LatestPrimary(v)
	if h == nil || h.Node != s.cfg.Self.ID || IsLegacyPrimary(h) {
		return false
	}
	if hasStandby := h.Standby != "" && !v.Desired.Revoked[h.Standby]; hasStandby {
		return false
	}

	if _, err := s.OpenExisting(); err != nil || s.EnsureOpen(key) != nil {
		return false
	}
	g := s.CellReplica(v, key)
	if g == nil {
		return !s.legacy.Pending()
	}
	return errors.Is(g.Status().Fault, store.ErrDamaged)
}

// hasDamagedCopy reports whether this node has given up a damaged replica, which may be partly readable.
func (s *Service) hasDamagedCopy(key Key) bool {
	return len(damagedCopies(s.storage.Load(), key.String())) > 0
}

// standbyMayBeBehind reports whether this node, a primary without a usable copy, may have acknowledged writes that its standby
// lacks. An asynchronous standby can always lack the last ones.
func (s *Service) standbyMayBeBehind(v *perigee.View, key Key, h *perigee.Primary) bool {
	return h.Standby != "" && (replica.IsAhead(s.cfg.Dir, key.String(), IDOf(h)) || s.replicatesAsync(v, key, replica.Status{}))
}

// missingPrimaryCopyText explains why this node, the primary in h, has no replica, and what happens next.
func (s *Service) missingPrimaryCopyText(v *perigee.View, key Key, h *perigee.Primary) string {
	text, behind := fmt.Sprintf("%s, the primary of the state of %s, has lost its copy", h.Node, key), s.standbyMayBeBehind(v, key, h)
	switch {
	case behind && s.hasDamagedCopy(key):
		return fmt.Sprintf("the primary copy of the state of %s, on %s, is damaged, and the standby %s may lack some of its writes: keep its readable keys with `perigee state promote %[1]s --at %[2]s --force`, or give up those writes with `perigee state promote %[1]s --at %[3]s`",
			key, h.Node, h.Standby)
	case behind:
		return text + fmt.Sprintf(", and the standby %s may lack some of its writes: put the directory buckets/ back and restart %s, or give up those writes with `perigee state promote %s --at %[1]s`", h.Standby, h.Node, key)
	case h.Standby != "":
		return text + fmt.Sprintf(": the other replicas take over only if they are up and known to have all writes, so start their nodes; if this lasts, run `perigee state promote %s`, which can lose the last writes", key)
	}
	return text + fmt.Sprintf(": load a backup with `perigee restore --resume SOURCE`, or start empty with `perigee state reset %s`", key)
}

// repairs returns the replicas that this node has recently discarded. It omits a primary's copy that nothing has replaced yet,
// which has its own warning.
func (s *Service) repairs(v *perigee.View, st *Storage, function string) []replica.Repair {
	if st == nil {
		return nil
	}
	return slices.DeleteFunc(st.Replicas.Repairs(), func(r replica.Repair) bool {
		key := KeyNamed(r.Name)
		h := key.LatestPrimary(v)
		if !key.isSelectedBy(function) || h == nil {
			return true
		}
		return h.Node == s.cfg.Self.ID && s.CellReplica(v, key) == nil
	})
}

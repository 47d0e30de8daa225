package kv

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

// The names in this file are implemented by package group. Those that operators use also accept a cell, such as chat@3, in
// place of a function.

// Replication describes how a function's state is protected at present.
type Replication = group.Replication

// Replica is a copy of a function's state.
type Replica = group.Replica

// ReadReplica describes a copy that only serves local reads.
type ReadReplica = group.ReadReplica

// Report describes the replicas on one node. It contains no keys or values, so any node may request it.
type Report = group.Report

// LocalReplica describes the replica of one function's state that a node has, or should have.
type LocalReplica = group.LocalReplica

// Guarantee says when a write is acknowledged, and what the loss of the primary means.
type Guarantee = group.Guarantee

// The guarantees, from the strongest to the weakest.
const (
	GuaranteeMajority = group.GuaranteeMajority // a write is stored on two of three disks; failover is automatic
	GuaranteeStandby  = group.GuaranteeStandby  // a write is stored on both disks while the standby is reachable; failover is manual
	GuaranteeAsync    = group.GuaranteeAsync    // a write is stored on the primary's disk; failover is manual and can lose the last writes
	GuaranteeSingle   = group.GuaranteeSingle   // a write is stored on a single node
)

// Primary returns the primary of a function's state according to the cluster's records. The error says why that node cannot
// serve it. The Primary is nil if the function has no state.
func Primary(v *perigee.View, function string) (*perigee.Primary, error) {
	return group.KeyNamed(function).Primary(v)
}

// Allows returns an error if a function's values may not pass through a node. The rules of a removed function are no
// longer known, so only its primary and its standby are allowed.
func Allows(v *perigee.View, function string, node perigee.NodeClaims) error {
	return group.KeyNamed(function).Allows(v, node)
}

// AwaitsRestore reports whether a function has had state, but no node is its primary. A deploy chooses the primary
// before it records the revision, so this only happens in a cluster that was restored from a backup.
func AwaitsRestore(v *perigee.View, function string) bool { return group.AwaitsRestore(v, function) }

// Lost reports whether both the primary and the standby of a function's state were removed from the cluster.
func Lost(v *perigee.View, function string) bool { return group.KeyNamed(function).Lost(v) }

// LegacyReplication describes state that is still in the format of an earlier release. It returns nil for other state.
func LegacyReplication(v *perigee.View, function string) *Replication {
	return group.LegacyReplication(v, function)
}

// Run keeps the replicas in line with the cluster until ctx is canceled. It announces new primaries, applies the
// manifests' bucket settings, frees the space of expired values, and converts the data of earlier releases.
func (s *Service) Run(ctx context.Context) error { return s.groups.Run(ctx) }

// Groups returns the replica groups, so that the node can register other kinds of storage before it calls Handle. Its
// result is internal to Perigee.
func (s *Service) Groups() *group.Service { return s.groups }

// Led returns the functions whose primary is this node, each with a number that changes when its database is replaced.
func (s *Service) Led() map[string]uint64 { return s.groups.Led() }

// WatchLed is like Config.Watch, but also signals when the result of Led may have changed.
func (s *Service) WatchLed(ctx context.Context) <-chan struct{} { return s.groups.WatchLed(ctx) }

// Handle registers the routes for other nodes.
func (s *Service) Handle(mux *http.ServeMux) { s.groups.Handle(mux) }

// Found creates the state of a function on this node, unless it has a primary already.
func (s *Service) Found(ctx context.Context, function string) error {
	return s.groups.Found(ctx, function)
}

// Move makes another node the primary of a function's state, and returns once it is. No write is lost. The choice is
// permanent: after a failover, the state returns to that node.
func (s *Service) Move(ctx context.Context, function string, to perigee.NodeID) error {
	return s.groups.Move(ctx, group.KeyNamed(function), to)
}

// MoveAutomatically lets the primary of a function's state follow its traffic, which undoes the choice of Move.
func (s *Service) MoveAutomatically(ctx context.Context, function string) error {
	return s.groups.Automate(ctx, group.KeyNamed(function))
}

// Promote makes this node's copy of a function's state the primary without the consent of the other replicas. It is for
// a lost primary without automatic failover, and for a lost majority. Writes that only other replicas have are set aside
// on their disks. Without force, Promote does nothing if the group has a working primary, and refuses a copy that is
// known to be incomplete.
func (s *Service) Promote(ctx context.Context, function string, force bool) error {
	return s.groups.Promote(ctx, group.KeyNamed(function), force)
}

// Reinstate puts a set-aside copy on this node back into service, with this node as the primary. The replicas of the
// state that it replaces are set aside in turn.
func (s *Service) Reinstate(ctx context.Context, function, id string) error {
	return s.groups.Reinstate(ctx, group.KeyNamed(function), id)
}

// Discard deletes a set-aside copy on this node.
func (s *Service) Discard(ctx context.Context, function, id string) error {
	return s.groups.Discard(ctx, group.KeyNamed(function), id)
}

// HandOn transfers the leadership of all Raft groups to other nodes before this node stops. The leadership moves back
// after the node restarts.
func (s *Service) HandOn(ctx context.Context) { s.groups.HandOn(ctx) }

// Release hands the state directory to the next process of an upgrade. Groups with several voters get another primary
// first. The others pause until the next process has opened them. Afterwards, the Service forwards its requests.
func (s *Service) Release() { s.groups.Release() }

// Replication asks the primary of a function's state how it is replicated.
func (s *Service) Replication(ctx context.Context, function string) (Replication, error) {
	return s.groups.Replication(ctx, group.KeyNamed(function))
}

// Report describes this node's replica of a function's state, or all its replicas if function is "". It contacts
// no other node.
func (s *Service) Report(function string) Report { return s.groups.Report(function) }

// Warnings returns the problems of the state on this node, each with its remedy.
func (s *Service) Warnings() (warnings []string) { return s.groups.Warnings() }

// LostHere reports whether this node should have the only copy of a function's state, and that copy is missing or
// damaged. Restore accepts such a function too.
func (s *Service) LostHere(function string) bool { return s.groups.LostHere(group.KeyNamed(function)) }

package gossip

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/internal/record"
)

// These constants control how often this node publishes its status. Changes that affect routing go to all nodes
// immediately. Other changes are rate-limited and pushed only within the region. An unchanged status periodically gets
// a new sequence number, which serves as a heartbeat during anti-entropy.
const (
	urgentSpacing    = 50 * time.Millisecond
	routineSpacing   = 500 * time.Millisecond
	regionUpdateRate = 20 // maximum routine updates per second for a whole region
	minHeartbeat     = 5 * time.Second
	heartbeatPerNode = 3 * time.Second // the whole cluster produces one heartbeat per this interval

	cloneThreshold = 4               // number of conflicting statuses that indicates a cloned node
	cloneTimeout   = 2 * time.Minute // a clone is considered gone after this long without a conflict
)

// heartbeatInterval returns how often an unchanged status is republished. It grows with the cluster to keep the total
// verification cost constant.
func heartbeatInterval(nodes int) time.Duration {
	return max(minHeartbeat, heartbeatPerNode*time.Duration(nodes))
}

// routineInterval returns the minimum time between updates that are pushed only within the region.
func routineInterval(near int) time.Duration {
	return max(routineSpacing, time.Second*time.Duration(near)/regionUpdateRate)
}

// localStatus holds the status that this node publishes.
type localStatus struct {
	node *identity.Node

	mu           sync.Mutex // guards the fields below
	row          perigee.Row
	urgent       bool // an unpublished change affects routing
	routine      bool // some other change is unpublished
	left         bool
	hushed       bool      // publishing is suspended; see Config.Hushed
	signed       time.Time // when the status was last signed
	conflicts    int       // number of recent conflicting statuses; see supersede
	lastConflict time.Time // time of the latest conflicting status
	poke         chan struct{}
}

// set applies change to the status, preserving the fields that this package manages.
func (o *localStatus) set(change func(*perigee.Row)) (changed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	row := o.row
	row.Revisions, row.Trials = maps.Clone(row.Revisions), maps.Clone(row.Trials)
	change(&row)
	row.Revisions, row.Trials = maps.Clone(row.Revisions), maps.Clone(row.Trials) // the caller may retain its maps
	row.Node, row.Incarnation, row.Seq, row.Digest, row.Sealing, row.ClockOff, row.Twin = o.row.Node, o.row.Incarnation, o.row.Seq, o.row.Digest, o.row.Sealing, o.row.ClockOff, o.row.Twin
	loud := row.Addr != o.row.Addr || row.HTTPS != o.row.HTTPS || row.Version != o.row.Version ||
		row.Draining != o.row.Draining || row.Full != o.row.Full || !maps.Equal(row.Revisions, o.row.Revisions) || !maps.Equal(row.Trials, o.row.Trials) ||
		!maps.EqualFunc(row.Optional, o.row.Optional, sameReplicas)
	quiet := row.Load != o.row.Load || row.Memory != o.row.Memory || !maps.Equal(row.Near, o.row.Near) || !maps.Equal(row.Traffic, o.row.Traffic) || !maps.EqualFunc(row.Optional, o.row.Optional, slices.Equal)
	if !loud && !quiet {
		return false
	}
	o.row = row
	o.urgent, o.routine = o.urgent || loud, o.routine || quiet
	o.wakeLocked()
	return true
}

// sameReplicas reports whether two lists contain the same nodes, ignoring Gain.
func sameReplicas(a, b []perigee.Optional) bool {
	return slices.EqualFunc(a, b, func(a, b perigee.Optional) bool { return a.Node == b.Node })
}

// setDigest updates the advertised digest of the record set.
func (o *localStatus) setDigest(d perigee.Digest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.row.Digest != d {
		o.row.Digest, o.routine = d, true
		o.wakeLocked()
	}
}

// setClockOff updates the advertised clock offset.
func (o *localStatus) setClockOff(off time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if d := perigee.Offset(off.Round(100 * time.Millisecond)); o.row.ClockOff != d {
		o.row.ClockOff, o.routine = d, true
		o.wakeLocked()
	}
}

func (o *localStatus) resumePublishing() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.hushed, o.urgent = false, true
	o.wakeLocked()
}

// supersede raises the incarnation above that of a status that has this node's name but came from another process. If
// that was an earlier run whose clock was ahead, this happens once or twice. If it is another machine with a copy of
// the data directory, the two keep superseding each other until both report the clone in Row.Twin.
func (o *localStatus) supersede(other *perigee.Row, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !versionOf(other).newer(versionOf(&o.row)) {
		return
	}
	o.row.Incarnation, o.row.Seq = other.Incarnation+1, 0
	if o.conflicts, o.lastConflict = o.conflicts+1, now; o.conflicts >= cloneThreshold {
		o.row.Twin = other.Addr.String()
	}
	o.routine, o.urgent = true, o.urgent || o.conflicts <= cloneThreshold // stop broadcasting once the clone has been reported
	o.wakeLocked()
}

// leave marks the next status as this node's final one.
func (o *localStatus) leave() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.left, o.row.Draining = true, true
}

func (o *localStatus) wakeLocked() {
	select {
	case o.poke <- struct{}{}:
	default:
	}
}

// untilDue returns the time until the status must be signed again.
func (o *localStatus) untilDue(now time.Time, near, nodes int) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	spacing := heartbeatInterval(nodes)
	switch {
	case o.hushed:
		return spacing // speak wakes the loop earlier
	case o.urgent:
		spacing = urgentSpacing
	case o.routine:
		spacing = routineInterval(near)
	}
	return o.signed.Add(spacing).Sub(now)
}

// sign assigns the next sequence number, signs the status and returns its forwarding scope.
func (o *localStatus) sign(now time.Time) (raw []byte, row perigee.Row, reach Reach, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.conflicts > 0 && now.Sub(o.lastConflict) > cloneTimeout {
		o.conflicts, o.row.Twin = 0, ""
	}
	row = o.row
	row.Seq++
	if o.left {
		row.Seq = finalSeq
	}
	switch {
	case o.urgent || o.left || o.signed.IsZero():
		reach = ReachAll
	case o.routine:
		reach = ReachNear
	}
	o.urgent, o.routine, o.signed = false, false, now
	raw, err = record.SignRow(o.node.Key(), o.node.Chain(), row)
	if err != nil {
		return nil, row, reach, err
	}
	o.row = row
	return raw, row, reach, nil
}

func (o *localStatus) get() perigee.Row {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.row
}

func (o *localStatus) hasLeft() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.left
}

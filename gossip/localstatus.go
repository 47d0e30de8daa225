package gossip

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

// These constants control how often this node publishes its status. Changes that affect routing go to all nodes
// immediately. Other changes are rate-limited and pushed only within the region. An unchanged status periodically gets
// a new sequence number, which serves as a heartbeat during anti-entropy.
const (
	urgentStatusInterval            = 50 * time.Millisecond
	minRoutineStatusInterval        = 500 * time.Millisecond
	maxRegionStatusUpdatesPerSecond = 20 // maximum routine updates per second for a whole region
	minHeartbeatInterval            = 5 * time.Second
	heartbeatIntervalPerNode        = 3 * time.Second // the whole cluster produces one heartbeat per this interval

	clonedNodeConflictThreshold = 4               // number of conflicting statuses that indicates a cloned node
	clonedNodeTimeout           = 2 * time.Minute // a clone is considered gone after this long without a conflict
)

// heartbeatInterval returns how often an unchanged status is republished. It grows with the cluster to keep the total
// verification cost constant.
func heartbeatInterval(nodes int) time.Duration {
	return max(minHeartbeatInterval, heartbeatIntervalPerNode*time.Duration(nodes))
}

// routineStatusInterval returns the minimum time between updates that are pushed only within the region.
func routineStatusInterval(near int) time.Duration {
	return max(minRoutineStatusInterval, time.Second*time.Duration(near)/maxRegionStatusUpdatesPerSecond)
}

// localStatus holds the status that this node publishes.
type localStatus struct {
	node *identity.Node

	mu                  sync.Mutex // guards the fields below
	status              perigee.Row
	hasUrgentChange     bool // an unpublished change affects routing
	hasRoutineChange    bool // some other change is unpublished
	leaving             bool
	publishingSuspended bool      // publishing is suspended; see Config.Hushed
	signedAt            time.Time // when the status was last signed
	changedAt           time.Time // when a status other than a heartbeat was last signed
	nameConflictCount   int       // number of recent statuses that another process published in this node's name
	lastNameConflictAt  time.Time // when another process last published a status in this node's name
	wake                chan struct{}
}

// update applies change to the status, preserving the fields that this package manages.
func (o *localStatus) update(change func(*perigee.Row)) (changed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	row := o.status
	row.Revisions, row.Canaries = maps.Clone(row.Revisions), maps.Clone(row.Canaries)
	change(&row)
	row.Revisions, row.Canaries = maps.Clone(row.Revisions), maps.Clone(row.Canaries) // the caller may retain its maps

	old := &o.status
	row.Node, row.Incarnation, row.Seq = old.Node, old.Incarnation, old.Seq
	row.Digest, row.Sealing = old.Digest, old.Sealing
	row.ClockOff, row.Twin = old.ClockOff, old.Twin

	urgent, routine := isUrgentChange(&row, old), isRoutineChange(&row, old)
	if !urgent && !routine {
		return false
	}

	o.status = row
	o.hasUrgentChange = o.hasUrgentChange || urgent
	o.hasRoutineChange = o.hasRoutineChange || routine
	o.wakeLocked()
	return true
}

// isUrgentChange reports whether two statuses differ in a way that affects routing.
func isUrgentChange(a, b *perigee.Row) bool {
	return a.Addr != b.Addr ||
		a.HTTPS != b.HTTPS ||
		a.Version != b.Version ||
		a.Containers != b.Containers ||
		a.Draining != b.Draining ||
		a.Full != b.Full ||
		a.BundleRoom != b.BundleRoom ||
		!maps.Equal(a.Revisions, b.Revisions) ||
		!maps.Equal(a.Canaries, b.Canaries) ||
		!maps.EqualFunc(a.Optional, b.Optional, sameReplicas) ||
		!sameIngress(a, b) ||
		!maps.Equal(a.Stopped, b.Stopped) ||
		!maps.Equal(a.Objects, b.Objects)
}

// isRoutineChange reports whether two statuses differ in their measurements.
func isRoutineChange(a, b *perigee.Row) bool {
	return a.Load != b.Load ||
		a.Memory != b.Memory ||
		!maps.Equal(a.Near, b.Near) ||
		!maps.Equal(a.Traffic, b.Traffic) ||
		!maps.EqualFunc(a.Optional, b.Optional, slices.Equal) ||
		!maps.Equal(a.Splits, b.Splits)
}

// sameIngress reports whether two statuses agree in the fields that describe how clients reach the cluster.
func sameIngress(a, b *perigee.Row) bool {
	return slices.Equal(a.Public, b.Public) &&
		maps.Equal(a.Checks, b.Checks) &&
		a.DNS == b.DNS &&
		maps.Equal(a.Zones, b.Zones) &&
		a.Wildcard == b.Wildcard &&
		maps.Equal(a.Challenges, b.Challenges) &&
		a.Gateway == b.Gateway &&
		maps.Equal(a.Probes, b.Probes)
}

// sameReplicas reports whether two lists of replicas name the same nodes, regardless of their estimated benefit (Gain).
func sameReplicas(a, b []perigee.Optional) bool {
	return slices.EqualFunc(a, b, func(a, b perigee.Optional) bool { return a.Node == b.Node })
}

// setRecordSetDigest updates the advertised digest of the record set.
func (o *localStatus) setRecordSetDigest(d perigee.Digest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.status.Digest != d {
		o.status.Digest, o.hasRoutineChange = d, true
		o.wakeLocked()
	}
}

// setClockOffset updates the advertised clock offset.
func (o *localStatus) setClockOffset(off time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if d := perigee.Offset(off.Round(100 * time.Millisecond)); o.status.ClockOff != d {
		if time.Duration(d-o.status.ClockOff).Abs() > clustertime.Tolerance { // it affects the choice of primaries
			o.hasUrgentChange = true
		}
		o.status.ClockOff, o.hasRoutineChange = d, true
		o.wakeLocked()
	}
}

func (o *localStatus) resumePublishing() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.publishingSuspended, o.hasUrgentChange = false, true
	o.wakeLocked()
}

// raiseIncarnation raises the incarnation above that of a status that has this node's name but came from another
// process. If that was an earlier run whose clock was ahead, this happens once or twice. If it is another machine with
// a copy of the data directory, the two keep superseding each other until both report the clone in Row.Twin.
func (o *localStatus) raiseIncarnation(other *perigee.Row, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !statusVersionOf(other).newerThan(statusVersionOf(&o.status)) {
		return
	}
	o.status.Incarnation, o.status.Seq = other.Incarnation+1, 0
	if o.nameConflictCount, o.lastNameConflictAt = o.nameConflictCount+1, now; o.nameConflictCount >= clonedNodeConflictThreshold {
		o.status.Twin = other.Addr.String()
	}
	o.hasRoutineChange, o.hasUrgentChange = true, o.hasUrgentChange || o.nameConflictCount <= clonedNodeConflictThreshold // stop broadcasting once the clone has been reported
	o.wakeLocked()
}

// leave marks the next status as this node's final one.
func (o *localStatus) leave() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.leaving, o.status.Draining = true, true
}

func (o *localStatus) wakeLocked() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// timeUntilPublish returns the time until the status must be signed again.
func (o *localStatus) timeUntilPublish(now time.Time, near, nodes int) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	spacing := heartbeatInterval(nodes)
	switch {
	case o.publishingSuspended:
		return spacing // resumePublishing wakes the loop earlier
	case o.hasUrgentChange:
		spacing = urgentStatusInterval
	case o.hasRoutineChange:
		spacing = routineStatusInterval(near)
	}
	return o.signedAt.Add(spacing).Sub(now)
}

// sign assigns the next sequence number, signs the status and returns its forwarding scope.
func (o *localStatus) sign(now time.Time) (raw []byte, row perigee.Row, reach Reach, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.nameConflictCount > 0 && now.Sub(o.lastNameConflictAt) > clonedNodeTimeout {
		o.nameConflictCount, o.status.Twin = 0, ""
	}
	row = o.status
	row.Seq++
	if o.leaving {
		row.Seq = leavingSequenceNumber
	}
	switch {
	case o.hasUrgentChange || o.leaving || o.signedAt.IsZero():
		reach = ReachAll
	case o.hasRoutineChange:
		reach = ReachNear
	}
	if o.hasUrgentChange || o.hasRoutineChange {
		o.changedAt = now
	}
	o.hasUrgentChange, o.hasRoutineChange, o.signedAt = false, false, now
	raw, err = record.SignRow(o.node.Key(), o.node.Chain(), row)
	if err != nil {
		return nil, row, reach, err
	}
	o.status = row
	return raw, row, reach, nil
}

// isIdle reports whether anti-entropy has nothing to repair or to spread. Changes of load reach other regions only in that way.
func (g *Gossip) isIdle(now time.Time) bool {
	if g.conf.Faultless == nil || !g.conf.Faultless() {
		return false
	}

	g.localStatus.mu.Lock()
	defer g.localStatus.mu.Unlock()
	return now.Sub(g.localStatus.changedAt) > idleSyncInterval
}

func (o *localStatus) get() perigee.Row {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.status
}

func (o *localStatus) hasLeft() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.leaving
}

package gossip

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/internal/record"
)

const (
	// finalSeq is the sequence number with which a node announces that it is leaving. No status of the same incarnation
	// can follow it.
	finalSeq = math.MaxUint64
	// deadNodeRetention is how long a node that died or left stays in the View.
	deadNodeRetention = 10 * time.Minute
	// Anti-entropy replaces the status of a node in another region at most once per farSpacing, or per farEach times
	// the number of nodes if that is longer.
	farSpacing = 3 * time.Second
	farEach    = 30 * time.Millisecond
	// tombstoneTTL is how long the version of a dropped status is kept, so that a peer that still has the status cannot
	// bring it back.
	tombstoneTTL = 24 * time.Hour
	// sealingSize is the size of an X25519 key.
	sealingSize = 32
)

// statusVerifier checks the signature and field limits of a node status. old is the node's current status, or nil.
type statusVerifier func(signed record.SignedRow, row perigee.Row, old *rowState, now time.Time) (*rowState, error)

// statusTable holds the latest verified status (perigee.Row) of each node, in memory only. The package comment
// describes how status updates propagate within and between regions.
type statusTable struct {
	self   perigee.NodeID
	region perigee.Region
	verify statusVerifier
	auth   func() *authority

	rows map[perigee.NodeID]*rowState
	gone map[perigee.NodeID]statusTombstone
}

// rowState is a node status together with the verified identity of its signer. Only the time fields are mutable.
type rowState struct {
	raw     []byte
	row     perigee.Row
	chain   [][]byte
	claims  perigee.NodeClaims
	key     ed25519.PublicKey
	expires time.Time

	taken    time.Time // when this node received it
	advanced time.Time // when a newer status last replaced an older one; zero if never
	down     time.Time // when the node died or left; zero while it is up
}

type statusTombstone struct {
	mark statusVersion
	at   time.Time
}

// receive verifies a status and stores it if it is newer than the known one. A status in this node's own name is
// written to echo instead.
func (t *statusTable) receive(raw []byte, now time.Time, echo *perigee.Row) (id perigee.NodeID, kept bool, err error) {
	if len(raw) > maxRowSize {
		return "", false, fmt.Errorf("node status has %d bytes, the limit is %d", len(raw), maxRowSize)
	}
	signed, row, err := record.DecodeRow(raw)
	if err != nil {
		return "", false, err
	}
	m := versionOf(&row)
	old, stale := t.find(m)
	if stale {
		return row.Node, false, nil
	}
	s, err := t.verify(signed, row, old, now)
	if err != nil {
		return row.Node, false, fmt.Errorf("status of node %.80q: %w", row.Node, err)
	}
	s.raw, s.taken = raw, now
	if row.Node == t.self {
		if m.newer(versionOf(echo)) {
			*echo = row
		}
		return row.Node, false, nil
	}
	return row.Node, t.put(s, now), nil
}

// find returns a node's stored status and reports whether version m is stale. It discards a status signed by a key
// other than the one that the name has since been bound to.
func (t *statusTable) find(m statusVersion) (old *rowState, stale bool) {
	if old = t.rows[m.Node]; old != nil && m.Node != t.self && !t.auth().isMember(m.Node, old.key) && t.auth().nodes[m.Node] != nil {
		delete(t.rows, m.Node)
		return nil, false
	}
	if old != nil {
		return old, !m.newer(versionOf(&old.row))
	}
	gone, ok := t.gone[m.Node]
	return nil, ok && !m.newer(gone.mark)
}

// newStatusVerifier returns a verifier that checks certificates, revocations and the binding of names to keys.
func newStatusVerifier(cluster perigee.ClusterID, root *x509.Certificate, auth func() *authority) statusVerifier {
	return func(signed record.SignedRow, row perigee.Row, old *rowState, now time.Time) (*rowState, error) {
		s, err := identifySigner(cluster, root, signed, row, old, now)
		if err != nil {
			return nil, err
		}
		switch {
		case now.After(s.expires):
			return nil, fmt.Errorf("its certificate expired at %s", timeText(s.expires))
		case s.claims.ID != row.Node:
			return nil, fmt.Errorf("signed by a different node, %s", s.claims.ID)
		case old != nil && !old.key.Equal(s.key):
			return nil, fmt.Errorf("a second node uses the name with another key: rename one of them")
		case auth().nodeRevoked(row.Node, s.key):
			return nil, fmt.Errorf("the node was revoked")
		}
		if bound := auth().nodes[row.Node]; bound != nil && !bound.Equal(s.key) {
			return nil, fmt.Errorf("the name belongs to another key")
		}
		if err := signed.VerifyRow(s.key); err != nil {
			return nil, err
		}
		return s, validateStatus(&row)
	}
}

// identifySigner verifies the certificate chain of a status, reusing the previous result if the chain is unchanged.
func identifySigner(cluster perigee.ClusterID, root *x509.Certificate, signed record.SignedRow, row perigee.Row, old *rowState, now time.Time) (*rowState, error) {
	s := &rowState{row: row, chain: signed.Chain}
	if old != nil && slices.EqualFunc(old.chain, signed.Chain, bytes.Equal) {
		s.claims, s.key, s.expires = old.claims, old.key, old.expires
	} else {
		claims, leaf, err := identity.VerifyNode(root, cluster, signed.Chain, now)
		if err != nil {
			return nil, err
		}
		key, ok := leaf.PublicKey.(ed25519.PublicKey)
		if !ok {
			return nil, fmt.Errorf("certificate with a %T, want an Ed25519 key", leaf.PublicKey)
		}
		s.claims, s.key, s.expires = claims, key, leaf.NotAfter
	}
	return s, nil
}

func validateStatus(r *perigee.Row) error {
	switch {
	case !r.Addr.IsValid() || r.Addr.Port() == 0 || r.Addr.Addr().Zone() != "":
		return fmt.Errorf("invalid address %s", r.Addr)
	case len(r.Sealing) != 0 && len(r.Sealing) != sealingSize:
		return fmt.Errorf("a sealing key of %d bytes, want %d", len(r.Sealing), sealingSize)
	case len(r.Version) > maxText || len(r.HTTPS) > maxText || len(r.Twin) > maxText:
		return fmt.Errorf("version or address is longer than %d bytes", maxText)
	}
	for id, w := range r.Revisions {
		if len(id) > maxText || w > perigee.Warm {
			return fmt.Errorf("invalid revision %.40q or load state %d", id, w)
		}
	}
	for id, trial := range r.Trials {
		if len(id) > maxText || trial > perigee.TrialFailed {
			return fmt.Errorf("invalid revision %.40q or canary state %d", id, trial)
		}
	}
	return checkDemand(r)
}

// maxDemand limits the number of functions, and of hosts, in a node status.
const maxDemand = 4096

// maxOptional limits the on-demand replicas per function in a node status.
const maxOptional = 64

// checkDemand validates the traffic, latency and replica fields of a node status.
func checkDemand(r *perigee.Row) error {
	if len(r.Near) > maxDemand || len(r.Traffic) > maxDemand || len(r.Optional) > maxDemand {
		return fmt.Errorf("status lists more than %d functions or hosts", maxDemand)
	}
	for host := range r.Near {
		if len(host) > 2*maxText {
			return fmt.Errorf("host name %.40q is too long", host)
		}
	}
	for name := range r.Traffic {
		if perigee.CheckLabel(name) != nil {
			return fmt.Errorf("invalid function name %.40q", name)
		}
	}
	for name, list := range r.Optional {
		if perigee.CheckLabel(name) != nil || len(list) > maxOptional {
			return fmt.Errorf("%d on-demand replicas of function %.40q, the limit is %d", len(list), name, maxOptional)
		}
		for _, o := range list {
			if len(o.Node) > maxText {
				return fmt.Errorf("invalid replica node name %.40q", o.Node)
			}
		}
	}
	return nil
}

// put stores a verified status unless a newer one is already stored.
func (t *statusTable) put(s *rowState, now time.Time) bool {
	old := t.rows[s.row.Node]
	switch {
	case old == nil && len(t.rows) >= maxNodes:
		return false
	case old == nil:
	case !versionOf(&s.row).newer(versionOf(&old.row)):
		return false
	default:
		s.advanced, s.down = now, old.down
	}
	t.rows[s.row.Node] = s
	return true
}

// ownRowState wraps this node's own status for the status table.
func ownRowState(raw []byte, row perigee.Row, node *identity.Node, now time.Time) *rowState {
	return &rowState{
		raw: raw, row: row, chain: node.Chain(), claims: node.Claims(), expires: node.Expires(),
		key: node.Key().Public().(ed25519.PublicKey), advanced: now, taken: now,
	}
}

// versions returns the version of each known status, sorted by node.
func (t *statusTable) versions() []statusVersion {
	marks := make([]statusVersion, 0, len(t.rows))
	for _, s := range t.rows {
		marks = append(marks, versionOf(&s.row))
	}
	slices.SortFunc(marks, func(a, b statusVersion) int { return cmp.Compare(a.Node, b.Node) })
	return marks[:min(len(marks), maxNodes)]
}

// throttled reports whether a status is from another region and so recent that its next update can wait.
func (t *statusTable) throttled(s *rowState, region perigee.Region, now time.Time) bool {
	return s.claims.Region != region && now.Sub(s.taken) < max(farSpacing, farEach*time.Duration(len(t.rows)))
}

// versionDigest returns a digest of all status versions.
func (t *statusTable) versionDigest() perigee.Digest {
	h := digest.New()
	for _, m := range t.versions() {
		fmt.Fprintln(h, m.Node, m.Incarnation, m.Seq)
	}
	return digest.Of(h)
}

// neededFrom returns the nodes for which a peer has a newer status, up to the message limit. It skips throttled
// updates.
func (t *statusTable) neededFrom(theirs []statusVersion, now time.Time) (want []perigee.NodeID) {
	for _, m := range theirs {
		have, ok := t.gone[m.Node]
		s := t.rows[m.Node]
		if s != nil {
			have, ok = statusTombstone{mark: versionOf(&s.row)}, true
		}
		if ok && !m.newer(have.mark) || len(want) >= maxItems {
			continue
		}
		if s != nil && t.throttled(s, t.region, now) && m.Seq != finalSeq {
			continue
		}
		want = append(want, m.Node)
	}
	return want
}

// neededBy returns the statuses that a peer in the given region is missing or has outdated, up to the message limit.
// The peer's receive times are unknown, so cross-region updates are throttled by this node's own.
func (t *statusTable) neededBy(theirs []statusVersion, to perigee.Region, now time.Time) (rows [][]byte) {
	known := make(map[perigee.NodeID]statusVersion, len(theirs))
	for _, m := range theirs {
		known[m.Node] = m
	}
	var ids []perigee.NodeID
	for _, id := range slices.Sorted(maps.Keys(t.rows)) {
		s := t.rows[id]
		m, ok := known[id]
		far := t.throttled(s, to, now) && s.row.Seq != finalSeq
		if !ok || versionOf(&s.row).newer(m) && !far {
			ids = append(ids, id)
		}
	}
	return t.encoded(ids)
}

// encoded returns the signed statuses of the given nodes, up to the message limit.
func (t *statusTable) encoded(ids []perigee.NodeID) (rows [][]byte) {
	size := 0
	for _, id := range ids {
		if s := t.rows[id]; s != nil && len(rows) < maxItems && size+len(s.raw) <= maxBatch {
			rows = append(rows, s.raw)
			size += len(s.raw)
		}
	}
	return rows
}

// sweep calls judge to get each peer's state for the View, where "" omits the peer. It drops the status of nodes that
// were revoked or have been down for a long time.
func (t *statusTable) sweep(now time.Time, judge func(*rowState) perigee.NodeState) (states map[perigee.NodeID]perigee.NodeState, rows map[perigee.NodeID]*rowState, dropped []perigee.NodeID) {
	auth := t.auth()
	states, rows = map[perigee.NodeID]perigee.NodeState{}, map[perigee.NodeID]*rowState{}
	for id, s := range t.rows {
		if id == t.self {
			continue
		}
		state := judge(s)
		switch state {
		case perigee.NodeAlive, perigee.NodeSuspect:
			s.down = time.Time{}
		default:
			if s.down.IsZero() {
				s.down = now
			}
		}
		if revoked := auth.nodeRevoked(id, s.key); revoked || !s.down.IsZero() && now.Sub(s.down) > deadNodeRetention {
			delete(t.rows, id)
			t.gone[id] = statusTombstone{mark: versionOf(&s.row), at: now}
			dropped = append(dropped, id)
			continue
		}
		if state != "" && auth.isMember(id, s.key) { // a non-member's status is kept, since its join may still be replicating
			states[id], rows[id] = state, s
		}
	}
	for id, g := range t.gone {
		if now.Sub(g.at) > tombstoneTTL || len(t.gone) > maxNodes {
			delete(t.gone, id)
		}
	}
	return states, rows, dropped
}

// key returns the key that signed a node's status.
func (t *statusTable) key(id perigee.NodeID) (ed25519.PublicKey, bool) {
	if s := t.rows[id]; s != nil {
		return s.key, true
	}
	return nil, false
}

// addrs returns the mesh address that each node advertises.
func (t *statusTable) addrs() map[perigee.NodeID]statusAddr {
	all := make(map[perigee.NodeID]statusAddr, len(t.rows))
	for id, s := range t.rows {
		all[id] = statusAddr{s.row.Addr, s.row.Seq == finalSeq}
	}
	return all
}

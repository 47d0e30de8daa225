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
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const (
	// leavingSequenceNumber is the sequence number with which a node announces that it is leaving. No status of the
	// same incarnation can follow it.
	leavingSequenceNumber = math.MaxUint64
	// deadNodeRetention is how long a node that died or left stays in the View.
	deadNodeRetention = 10 * time.Minute
	// Anti-entropy replaces the status of a node in another region at most once per minCrossRegionStatusInterval, or per
	// crossRegionStatusIntervalPerNode times the number of nodes if that is longer.
	minCrossRegionStatusInterval     = 3 * time.Second
	crossRegionStatusIntervalPerNode = 30 * time.Millisecond
	// tombstoneTTL is how long the version of a dropped status is kept, so that a peer that still has the status cannot
	// bring it back.
	tombstoneTTL = 24 * time.Hour
	// encryptionKeySize is the size of an X25519 key.
	encryptionKeySize = 32
)

// statusVerifier checks the signature and field limits of a node status. old is the node's current status, or nil.
type statusVerifier func(signed record.SignedRow, row perigee.Row, old *verifiedStatus, now time.Time) (*verifiedStatus, error)

// statusTable holds the latest verified status (perigee.Row) of each node, in memory only. The package comment
// describes how status updates propagate within and between regions.
type statusTable struct {
	self             perigee.NodeID
	region           perigee.Region
	verify           statusVerifier
	currentAuthState func() *authState

	byNode     map[perigee.NodeID]*verifiedStatus
	tombstones map[perigee.NodeID]statusTombstone
}

// verifiedStatus is a node status together with the verified identity of its signer. Only the time fields are mutable.
type verifiedStatus struct {
	raw     []byte
	status  perigee.Row
	chain   [][]byte
	claims  perigee.NodeClaims
	key     ed25519.PublicKey
	expires time.Time

	receivedAt time.Time // when this node received it
	updatedAt  time.Time // when a newer status last replaced an older one; zero if never
	downSince  time.Time // when the node died or left; zero while it is up
}

type statusTombstone struct {
	version   statusVersion
	droppedAt time.Time
}

// receive verifies a status and stores it if it is newer than the known one. A status in this node's own name is
// written to echo instead.
func (t *statusTable) receive(raw []byte, now time.Time, echo *perigee.Row) (id perigee.NodeID, kept bool, err error) {
	if len(raw) > maxStatusBytes {
		return "", false, fmt.Errorf("node status has %d bytes, the limit is %d", len(raw), maxStatusBytes)
	}
	signed, row, err := record.DecodeRow(raw)
	if err != nil {
		return "", false, err
	}
	m := statusVersionOf(&row)
	old, stale := t.find(m)
	if stale {
		return row.Node, false, nil
	}
	s, err := t.verify(signed, row, old, now)
	if err != nil {
		return row.Node, false, fmt.Errorf("status of node %.80q: %w", row.Node, err)
	}
	s.raw, s.receivedAt = raw, now
	if row.Node == t.self {
		if m.newerThan(statusVersionOf(echo)) {
			*echo = row
		}
		return row.Node, false, nil
	}
	return row.Node, t.put(s, now), nil
}

// find returns a node's stored status and reports whether version m is stale. It discards a status signed by a key
// other than the one that the name has since been bound to.
func (t *statusTable) find(m statusVersion) (old *verifiedStatus, stale bool) {
	old = t.byNode[m.Node]
	isPeer := old != nil && m.Node != t.self
	if isPeer && !t.currentAuthState().isMember(m.Node, old.key) && t.currentAuthState().nodeKeys[m.Node] != nil {
		delete(t.byNode, m.Node)
		return nil, false
	}

	if old != nil {
		return old, !m.newerThan(statusVersionOf(&old.status))
	}
	gone, ok := t.tombstones[m.Node]
	return nil, ok && !m.newerThan(gone.version)
}

// newStatusVerifier returns a verifier that checks certificates, revocations and the binding of names to keys.
func newStatusVerifier(cluster perigee.ClusterID, root *x509.Certificate, auth func() *authState) statusVerifier {
	return func(signed record.SignedRow, row perigee.Row, old *verifiedStatus, now time.Time) (*verifiedStatus, error) {
		s, err := identifySigner(cluster, root, signed, row, old, now)
		if err != nil {
			return nil, err
		}
		switch {
		case now.After(s.expires):
			return nil, fmt.Errorf("the node's certificate expired at %s", formatTime(s.expires))
		case s.claims.ID != row.Node:
			return nil, fmt.Errorf("the status was signed by a different node, %s", s.claims.ID)
		case old != nil && !old.key.Equal(s.key):
			return nil, fmt.Errorf("two nodes with different keys use this node name: rename one of them")
		case auth().nodeRevoked(row.Node, s.key):
			return nil, fmt.Errorf("the node was revoked")
		}
		if bound := auth().nodeKeys[row.Node]; bound != nil && !bound.Equal(s.key) {
			return nil, fmt.Errorf("the node name is registered to a different key")
		}
		if err := signed.VerifyRow(s.key); err != nil {
			return nil, err
		}
		return s, validateStatus(&row)
	}
}

// identifySigner verifies the certificate chain of a status, reusing the previous result if the chain is unchanged.
func identifySigner(cluster perigee.ClusterID, root *x509.Certificate, signed record.SignedRow, row perigee.Row, old *verifiedStatus, now time.Time) (*verifiedStatus, error) {
	s := &verifiedStatus{status: row, chain: signed.Chain}
	if old != nil && slices.EqualFunc(old.chain, signed.Chain, bytes.Equal) {
		s.claims, s.key, s.expires = old.claims, old.key, old.expires
	} else {
		claims, leaf, err := identity.VerifyNode(root, cluster, signed.Chain, now)
		if err != nil {
			return nil, err
		}
		key, ok := leaf.PublicKey.(ed25519.PublicKey)
		if !ok {
			return nil, fmt.Errorf("node certificate has a key of type %T, expected Ed25519", leaf.PublicKey)
		}
		s.claims, s.key, s.expires = claims, key, leaf.NotAfter
	}
	return s, nil
}

func validateStatus(r *perigee.Row) error {
	switch {
	case !r.Addr.IsValid() || r.Addr.Port() == 0 || r.Addr.Addr().Zone() != "":
		return fmt.Errorf("invalid address %s", r.Addr)
	case len(r.Sealing) != 0 && len(r.Sealing) != encryptionKeySize:
		return fmt.Errorf("invalid encryption key size in node status: got %d bytes, expected %d", len(r.Sealing), encryptionKeySize)
	case len(r.Version) > maxTextFieldBytes || len(r.HTTPS) > maxTextFieldBytes || len(r.Twin) > maxTextFieldBytes:
		return fmt.Errorf("a version or address in the node status is longer than %d bytes", maxTextFieldBytes)
	}
	for id, w := range r.Revisions {
		if len(id) > maxTextFieldBytes || w > perigee.Warm {
			return fmt.Errorf("node status has an invalid revision ID (%.40q) or revision load state (%d)", id, w)
		}
	}
	for id, canary := range r.Canaries {
		if len(id) > maxTextFieldBytes || canary > perigee.CanaryFailed {
			return fmt.Errorf("node status has an invalid revision ID (%.40q) or canary state (%d)", id, canary)
		}
	}
	for id, report := range r.Splits {
		if len(id) > maxTextFieldBytes || len(report.Phase) > maxTextFieldBytes || len(report.Failure) > 4*maxTextFieldBytes {
			return fmt.Errorf("node status has an invalid report on the traffic split of revision %.40q", id)
		}
	}
	if err := validateIngress(r); err != nil {
		return err
	}
	return validateTrafficStats(r)
}

// validateIngress validates the fields of a node status that DNS answers depend on.
func validateIngress(r *perigee.Row) error {
	const ipVersions = 2
	if len(r.Public) > ipVersions || len(r.DNS) > maxTextFieldBytes {
		return fmt.Errorf("node status has more than %d public addresses, or a DNS address longer than %d bytes", ipVersions, maxTextFieldBytes)
	}
	for _, a := range r.Public {
		incomplete := !a.IsValid() || a.Port() == 0
		if incomplete || a.Addr().Zone() != "" || a.Addr().Is4In6() {
			return fmt.Errorf("invalid public address %s", a)
		}
	}

	for _, texts := range []map[string]string{r.Checks, r.Probes, r.Challenges} {
		for key, text := range texts {
			if len(key) > 2*maxTextFieldBytes || len(text) > maxTextFieldBytes {
				return fmt.Errorf("node status has an invalid gateway check or DNS challenge for %.40q", key)
			}
		}
	}
	return nil
}

// maxTrafficStatsEntries limits the number of functions, and of hosts, in a node status.
const maxTrafficStatsEntries = 4096

// maxOnDemandReplicas limits the on-demand replicas per function in a node status.
const maxOnDemandReplicas = 64

// validateTrafficStats validates the traffic, latency and replica fields of a node status.
func validateTrafficStats(r *perigee.Row) error {
	if max(len(r.Near), len(r.Traffic), len(r.Optional), len(r.Objects)) > maxTrafficStatsEntries {
		return fmt.Errorf("node status lists more than %d functions or hosts", maxTrafficStatsEntries)
	}
	for host := range r.Near {
		if len(host) > 2*maxTextFieldBytes {
			return fmt.Errorf("host name %.40q is too long", host)
		}
	}
	for name := range r.Traffic {
		if perigee.CheckLabel(name) != nil {
			return fmt.Errorf("invalid function name %.40q", name)
		}
	}
	for name, list := range r.Optional {
		if perigee.CheckLabel(name) != nil || len(list) > maxOnDemandReplicas {
			return fmt.Errorf("node status lists %d on-demand replicas of function %.40q, the limit is %d", len(list), name, maxOnDemandReplicas)
		}
		for _, o := range list {
			if len(o.Node) > maxTextFieldBytes {
				return fmt.Errorf("invalid replica node name %.40q", o.Node)
			}
		}
	}
	return nil
}

// put stores a verified status unless a newer one is already stored.
func (t *statusTable) put(s *verifiedStatus, now time.Time) bool {
	old := t.byNode[s.status.Node]
	switch {
	case old == nil && len(t.byNode) >= maxNodes:
		return false
	case old == nil:
	case !statusVersionOf(&s.status).newerThan(statusVersionOf(&old.status)):
		return false
	default:
		s.updatedAt, s.downSince = now, old.downSince
	}
	t.byNode[s.status.Node] = s
	return true
}

// localVerifiedStatus wraps this node's own status for the status table.
func localVerifiedStatus(raw []byte, row perigee.Row, node *identity.Node, now time.Time) *verifiedStatus {
	return &verifiedStatus{
		raw:        raw,
		status:     row,
		chain:      node.Chain(),
		claims:     node.Claims(),
		expires:    node.Expires(),
		key:        node.Key().Public().(ed25519.PublicKey),
		updatedAt:  now,
		receivedAt: now,
	}
}

// versions returns the version of each known status, sorted by node.
func (t *statusTable) versions() []statusVersion {
	marks := make([]statusVersion, 0, len(t.byNode))
	for _, s := range t.byNode {
		marks = append(marks, statusVersionOf(&s.status))
	}
	slices.SortFunc(marks, func(a, b statusVersion) int { return cmp.Compare(a.Node, b.Node) })
	return marks[:min(len(marks), maxNodes)]
}

// isUpdateThrottled reports whether a status is from another region and so recent that its next update can wait.
func (t *statusTable) isUpdateThrottled(s *verifiedStatus, region perigee.Region, now time.Time) bool {
	return s.claims.Region != region && now.Sub(s.receivedAt) < max(minCrossRegionStatusInterval, crossRegionStatusIntervalPerNode*time.Duration(len(t.byNode)))
}

// versionDigest returns a digest of all status versions.
func (t *statusTable) versionDigest() perigee.Digest {
	h := digest.New()
	for _, m := range t.versions() {
		fmt.Fprintln(h, m.Node, m.Incarnation, m.Seq)
	}
	return digest.FromHash(h)
}

// nodesToRequest returns the nodes for which a peer has a newer status, up to the message limit. It skips throttled
// updates.
func (t *statusTable) nodesToRequest(theirs []statusVersion, now time.Time) (want []perigee.NodeID) {
	for _, m := range theirs {
		have, ok := t.tombstones[m.Node]
		s := t.byNode[m.Node]
		if s != nil {
			have, ok = statusTombstone{version: statusVersionOf(&s.status)}, true
		}
		if (ok && !m.newerThan(have.version)) || len(want) >= maxItemsPerMessage {
			continue
		}
		if s != nil && t.isUpdateThrottled(s, t.region, now) && m.Seq != leavingSequenceNumber {
			continue
		}
		want = append(want, m.Node)
	}
	return want
}

// statusesToSend returns the statuses that a peer in the given region is missing or has outdated, up to the message
// limit. The peer's receive times are unknown, so cross-region updates are throttled by this node's own.
func (t *statusTable) statusesToSend(theirs []statusVersion, to perigee.Region, now time.Time) (rows [][]byte) {
	known := make(map[perigee.NodeID]statusVersion, len(theirs))
	for _, m := range theirs {
		known[m.Node] = m
	}
	var ids []perigee.NodeID
	for _, id := range slices.Sorted(maps.Keys(t.byNode)) {
		s := t.byNode[id]
		m, ok := known[id]
		far := t.isUpdateThrottled(s, to, now) && s.status.Seq != leavingSequenceNumber
		if !ok || (statusVersionOf(&s.status).newerThan(m) && !far) {
			ids = append(ids, id)
		}
	}
	return t.encodedStatuses(ids)
}

// encodedStatuses returns the signed statuses of the given nodes, up to the message limit.
func (t *statusTable) encodedStatuses(ids []perigee.NodeID) (rows [][]byte) {
	size := 0
	for _, id := range ids {
		if s := t.byNode[id]; s != nil && len(rows) < maxItemsPerMessage && size+len(s.raw) <= maxBatchBytes {
			rows = append(rows, s.raw)
			size += len(s.raw)
		}
	}
	return rows
}

// pruneAndGetNodeStates calls judge to get each peer's state for the View, where "" omits the peer. It drops the status
// of nodes that were revoked or have been down for a long time.
func (t *statusTable) pruneAndGetNodeStates(now time.Time, judge func(*verifiedStatus) perigee.NodeState) (states map[perigee.NodeID]perigee.NodeState, rows map[perigee.NodeID]*verifiedStatus, dropped []perigee.NodeID) {
	auth := t.currentAuthState()
	states, rows = map[perigee.NodeID]perigee.NodeState{}, map[perigee.NodeID]*verifiedStatus{}
	for id, s := range t.byNode {
		if id == t.self {
			continue
		}
		state := judge(s)
		switch state {
		case perigee.NodeAlive, perigee.NodeSuspect:
			s.downSince = time.Time{}
		default:
			if s.downSince.IsZero() {
				s.downSince = now
			}
		}
		if revoked := auth.nodeRevoked(id, s.key); revoked || (!s.downSince.IsZero() && now.Sub(s.downSince) > deadNodeRetention) {
			delete(t.byNode, id)
			t.tombstones[id] = statusTombstone{version: statusVersionOf(&s.status), droppedAt: now}
			dropped = append(dropped, id)
			continue
		}
		if state != "" && auth.isMember(id, s.key) { // a non-member's status is kept, since its join may still be replicating
			states[id], rows[id] = state, s
		}
	}
	for id, g := range t.tombstones {
		if now.Sub(g.droppedAt) > tombstoneTTL || len(t.tombstones) > maxNodes {
			delete(t.tombstones, id)
		}
	}
	return states, rows, dropped
}

// signingKey returns the key that signed a node's status.
func (t *statusTable) signingKey(id perigee.NodeID) (ed25519.PublicKey, bool) {
	if s := t.byNode[id]; s != nil {
		return s.key, true
	}
	return nil, false
}

// addrs returns the mesh address that each node advertises.
func (t *statusTable) addrs() map[perigee.NodeID]advertisedAddr {
	all := make(map[perigee.NodeID]advertisedAddr, len(t.byNode))
	for id, s := range t.byNode {
		all[id] = advertisedAddr{s.status.Addr, s.status.Seq == leavingSequenceNumber}
	}
	return all
}

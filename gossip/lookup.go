package gossip

import (
	"cmp"
	"crypto/ed25519"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// User is a user's key and its permissions.
type User struct {
	Key    perigee.KeyID     `json:"key"`
	Public ed25519.PublicKey `json:"public"`
	Role   record.TokenKind  `json:"role"`  // operator or deploy
	Scope  record.Scope      `json:"scope"` // restrictions of a deploy key
}

// Person returns the permissions of a user key, or false if it has none. For a key that redeemed several tokens, it
// returns the highest role and, for a deploy key, the latest scope. All of the key's grants still apply.
func (g *Gossip) Person(id perigee.KeyID) (User, bool) {
	return g.currentState.Load().auth.userPermissions(id)
}

func (auth *authState) userPermissions(id perigee.KeyID) (User, bool) {
	if _, ended := auth.keyRevokedAt[id]; ended {
		return User{}, false
	}
	var p User
	for _, gr := range auth.grantsOf(id) {
		switch {
		case !gr.inEffect:
		case gr.role == roleOperator:
			return User{Key: id, Public: gr.publicKey, Role: record.TokenOperator}, true
		default:
			p = User{Key: id, Public: gr.publicKey, Role: record.TokenDeploy, Scope: gr.scope}
		}
	}
	return p, p.Key != ""
}

// InScope reports whether a user key was granted the permission to deploy a function. It ignores revocations, because
// the revisions that a revoked key deployed keep running.
func (g *Gossip) InScope(id perigee.KeyID, function string) bool {
	return slices.ContainsFunc(g.currentState.Load().auth.grantsOf(id), func(gr permissionGrant) bool {
		if !gr.inEffect {
			return false
		}
		return gr.role == roleOperator || (!gr.scope.PlacementOnly && gr.scope.AllowsFunction(function))
	})
}

// TokenState describes a token and whether it was redeemed or revoked.
type TokenState struct {
	Token    record.Token   `json:"token"`
	Record   perigee.Digest `json:"record"`
	Redeemed *record.Redeem `json:"redeemed,omitempty"` // nil if unused
	Revoked  bool           `json:"revoked,omitempty"`
	Former   bool           `json:"former,omitempty"` // the token predates a restore and can no longer be redeemed
	UsedAt   time.Time      `json:"used_at,omitzero"` // when it was redeemed
}

// Token returns the token with the given key ID.
func (g *Gossip) Token(id perigee.KeyID) (TokenState, bool) {
	auth := g.currentState.Load().auth
	return auth.tokenState(auth.tokenOf(id))
}

func (auth *authState) tokenState(st *tokenEntry) (TokenState, bool) {
	if st == nil || st.effectiveRecord == nil || st.token.Renames != "" {
		return TokenState{}, false
	}
	state := TokenState{Token: *st.token, Record: st.effectiveRecord.id}
	if st.redemption != nil {
		state.Redeemed = st.redemption.body.(*record.Redeem)
		state.UsedAt = st.redemption.rec.HLC.Time()
	}
	_, state.Revoked = auth.keyRevokedAt[st.effectiveRecord.subjectKeyID]
	state.Former = st.effectiveRecord.rec.Epoch < auth.epoch
	return state, true
}

// Tokens returns all tokens, oldest first.
func (g *Gossip) Tokens() []TokenState {
	auth := g.currentState.Load().auth
	all := maps.Clone(auth.tokens)
	for _, id := range auth.archivedLogins.keyIDs(false) {
		if all[id] == nil {
			all[id] = auth.archivedLogins.token(id)
		}
	}
	ids := slices.SortedFunc(maps.Keys(all), func(a, b perigee.KeyID) int {
		return cmp.Or(compareEntries(all[a].tokenRecords[0], all[b].tokenRecords[0]), cmp.Compare(a, b))
	})
	var states []TokenState
	for _, id := range ids {
		if st, ok := auth.tokenState(all[id]); ok {
			states = append(states, st)
		}
	}
	return states
}

// Clocks describes the clock skew that this node has detected.
type Clocks struct {
	Off     time.Duration  // how far this node is behind the median of its peers; negative if ahead
	Peer    perigee.NodeID // set if only one peer was sampled, in which case either clock may be wrong
	Latest  time.Time      // timestamp of the newest record
	Waiting int            // number of records deferred because of future timestamps
	Until   time.Time      // when the first deferred record becomes acceptable
}

// Clocks returns clock skew diagnostics.
func (g *Gossip) Clocks() (c Clocks) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c.Off, c.Latest = g.core.clock.skew(), g.core.clock.latestRecordTimestamp.Time()
	if len(g.core.clock.peerOffsets) == 1 {
		for c.Peer = range g.core.clock.peerOffsets {
		}
	}
	for _, w := range g.core.deferredRecords.byID {
		if due := w.entry.rec.HLC.Time().Add(-maxReplicatedClockSkew); !w.unknownAuthor {
			c.Waiting++
			if c.Until.IsZero() || due.Before(c.Until) {
				c.Until = due
			}
		}
	}
	return c
}

// NameKey returns the key bound to a node name in this epoch, or nil if no node has joined with that name.
func (g *Gossip) NameKey(id perigee.NodeID) ed25519.PublicKey {
	return g.currentState.Load().auth.nodeKeys[id]
}

// Heads returns the record IDs of the function's latest deployments or removals. There are several after concurrent
// deploys, and the one in effect is last. A deploy, rollback or removal replaces them by listing them as its parents.
func (g *Gossip) Heads(function string) []perigee.Digest {
	return g.currentState.Load().latestDeployIDs(function)
}

// Removed returns the restrictions that a removed function had, or nil. The caller must not modify the result.
func (g *Gossip) Removed(function string) *record.Restrictions {
	l := g.currentState.Load().functions[function]
	if l == nil || l.liveFunction != nil || l.history.winningDeploy() == nil {
		return nil
	}
	return l.history.winningDeploy().body.(*record.Pointer).Removed
}

// PreviewExpired reports whether a function is a preview that has expired, as opposed to one that was removed.
func (g *Gossip) PreviewExpired(function string) bool {
	l := g.currentState.Load().functions[function]
	return l != nil && !l.previewEndedAt.IsZero() && !l.previewDeadline(l.history.winningDeploy()).IsZero()
}

// Past returns the IDs of earlier deployments that the function's next deployment record should list in
// record.Pointer.Past. Listing them allows their records to be garbage-collected.
func (g *Gossip) Past(function string) []perigee.Digest {
	return g.currentState.Load().ancestorIDs(function)
}

// Revision returns the revision with the given record ID, whether or not it is live. It returns false if the record is
// unknown or ineffective. The caller must not modify the result.
func (g *Gossip) Revision(id perigee.Digest) (*perigee.Revision, bool) {
	g.mu.Lock()
	e := g.core.records.byID[id]
	g.mu.Unlock()
	if e == nil || g.currentState.Load().findRevision(e.functionName(), id) == nil {
		return nil, false
	}
	return e.revision, true
}

// Record returns the encoded record with the given ID, or false if this node does not have it.
func (g *Gossip) Record(id perigee.Digest) ([]byte, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	raw := g.core.records.encodedRecord(id)
	return raw, raw != nil
}

// RevisionByID looks up a function's revision by its short ID and also returns its record ID.
func (g *Gossip) RevisionByID(function string, id perigee.RevisionID) (*perigee.Revision, perigee.Digest, bool) {
	l := g.currentState.Load().functions[function]
	if l == nil {
		return nil, perigee.Digest{}, false
	}
	d, ok := l.digestByRevisionID[id]
	if !ok {
		return nil, perigee.Digest{}, false
	}
	return l.revisions[d].revision, d, true
}

// Rows returns the signed status of every member, including this node. Clients encrypt secrets for these nodes, so it
// omits those below Config.MinLevel.
func (g *Gossip) Rows() [][]byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	var ids []perigee.NodeID
	for _, m := range g.core.statuses.versions() {
		key, _ := g.core.statuses.signingKey(m.Node)
		if m.Node == g.self || (g.core.state.auth.isMember(m.Node, key) && g.core.sharesRecordsWith(m.Node)) {
			ids = append(ids, m.Node)
		}
	}
	return g.core.statuses.encodedStatuses(ids)
}

// Member reports whether signed records admit the node to the cluster. False may mean that they have not replicated
// yet.
func (g *Gossip) Member(id perigee.NodeID) bool {
	auth := g.currentState.Load().auth
	return auth.nodeKeys[id] != nil || len(auth.nodeKeys) == 0
}

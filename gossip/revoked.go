package gossip

import (
	"bytes"
	"crypto/ed25519"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// This file handles the revocation of keys and nodes. Records written before a revocation stay valid. Timestamps decide
// which those are, because a partition can delay a record indefinitely. However, an author can backdate a record. A
// node that knows of a revocation therefore rejects all new submissions from that key, whatever their timestamp, and
// accepts its records only from peers.

// nodeRevoked reports whether a node was revoked, by name or by key.
func (a *authState) nodeRevoked(id perigee.NodeID, key ed25519.PublicKey) bool {
	if _, ok := a.nodeRevokedAt[id]; ok {
		return true
	}
	_, ok := a.keyRevokedAt[record.KeyIDOf(key)]
	return ok && key != nil
}

// isMember reports whether a node joined through an effective redemption or, like the founding node, signed one. A
// certificate is not enough, because a removed signer can still issue certificates. Until the first redemption is
// known, every node passes: either the founder is alone or this node has not synchronized yet.
func (a *authState) isMember(id perigee.NodeID, key ed25519.PublicKey) bool {
	return len(a.nodeKeys) == 0 || key == nil || key.Equal(a.nodeKeys[id])
}

func (a *authState) revokedNodes() map[perigee.NodeID]bool {
	revoked := map[perigee.NodeID]bool{}
	for id := range a.nodeRevokedAt {
		revoked[id] = true
	}
	for id, key := range a.nodeKeys {
		if a.nodeRevoked(id, key) {
			revoked[id] = true
		}
	}
	return revoked
}

// checkNotRevoked rejects a submission from a revoked key or node, and the redemption of a token whose creator was
// revoked.
func (a *authState) checkNotRevoked(e *recordEntry) *RefusedError {
	if e.rec.Epoch != a.epoch { // the record predates a restore, and node revocations from before a restore are no longer tracked
		return newRefusedError(RuleEpoch, "the record belongs to epoch %d, and the cluster was restored since: run the command again, or log in again", e.rec.Epoch)
	}
	switch {
	case e.signerKey == nil:
	case a.nodeRevoked(e.signer.ID, e.signerKey):
		return newRefusedError(RuleRevoked, "node %s was revoked and can no longer write records", e.signer.ID)
	case !a.isMember(e.signer.ID, e.signerKey):
		return newRefusedError(RuleRight, "node %s has not joined the cluster with this key and cannot write records: join with a token", e.signer.ID)
	}
	key := e.rec.Key
	if r, ok := e.body.(*record.Redeem); ok {
		if t := a.tokenOf(r.Token); t != nil && t.effectiveRecord != nil {
			if key = t.effectiveRecord.rec.Key; a.keyRevoked(key) {
				return newRefusedError(RuleRevoked, "token %s was created by key %s, which was revoked later: ask an operator for a new one", r.Token, key)
			}
			key = r.Token
		}
	}
	if a.keyRevoked(key) {
		return newRefusedError(RuleRevoked, "key %s was revoked at %s: log in with a new token", key, formatTime(a.keyRevokedAt[key].hlc.Time()))
	}
	return nil
}

func (a *authState) keyRevoked(key perigee.KeyID) bool {
	_, ok := a.keyRevokedAt[key]
	return ok
}

// checkOperatorLockout rejects revocations that could leave the cluster without an operator. That covers the last
// operator key and also self-revocation, because two operators could each revoke their own key on opposite sides of a
// partition. Revoking another key is safe: if two operators revoke each other, the earlier record wins on all nodes.
func checkOperatorLockout(auth *authState, e *recordEntry) *RefusedError {
	r, ok := e.body.(*record.Revoke)
	switch {
	case !ok || r.Key == "":
		return nil
	case !slices.ContainsFunc(auth.operators(), func(key perigee.KeyID) bool { return key != r.Key }):
		return newRefusedError(RuleRight, "key %s is the last operator key, and without one nothing can be changed any more: create an operator token and redeem it first", r.Key)
	case r.Key == e.rec.Key:
		return newRefusedError(RuleRight, "an operator key cannot revoke itself, because concurrent revocations could leave no operator: have another operator revoke %s, or log in with a new operator token and use that key", r.Key)
	}
	return nil
}

// operators returns the IDs of the valid operator keys.
func (a *authState) operators() (keys []perigee.KeyID) {
	for id, grants := range a.grants {
		if !a.keyRevoked(id) && slices.ContainsFunc(grants, func(g permissionGrant) bool { return g.inEffect && g.role == roleOperator }) {
			keys = append(keys, id)
		}
	}
	slices.Sort(keys)
	return keys
}

// Operators returns the IDs of the valid operator keys. There is at least one, unless nodes of release 0.1.0 let the
// last operators revoke themselves during a partition.
func (g *Gossip) Operators() []perigee.KeyID { return g.currentState.Load().auth.operators() }

// KeyEnded reports whether a user key has lost its permissions. It returns false for a key that is not known yet.
func (g *Gossip) KeyEnded(key ed25519.PublicKey) bool {
	auth, id := g.currentState.Load().auth, record.KeyIDOf(key)
	_, has := auth.userPermissions(id)
	return !has && (auth.keyRevoked(id) || len(auth.grantsOf(id)) > 0)
}

// Revocations returns signed proof that a node was revoked by name or by key, or nil if it was not. The revocation is
// preceded by the records that authorize its author, back to the genesis record, because the node may have been offline
// when they were written.
func (g *Gossip) Revocations(id perigee.NodeID, key ed25519.PublicKey) (records [][]byte) {
	auth := g.currentState.Load().auth
	if !auth.nodeRevoked(id, key) {
		return nil
	}

	g.mu.Lock()
	at := slices.IndexFunc(g.core.records.authRecords, func(e *recordEntry) bool {
		r, ok := e.body.(*record.Revoke)
		if !ok || auth.rejectionByRecord[e.id] != nil {
			return false
		}
		return r.Node == id || (r.Key != "" && r.Key == record.KeyIDOf(key))
	})
	if at < 0 { // the set changed after auth was loaded
		g.mu.Unlock()
		return nil
	}
	end := g.core.records.authRecords[at]
	g.mu.Unlock()

	for _, e := range append(auth.authorizationChain(end), end) {
		records = append(records, e.raw)
	}
	return records
}

// authorizationChain returns the tokens and redemptions that made e's author an operator, oldest first. It is empty for
// an operator named in a genesis record.
func (a *authState) authorizationChain(e *recordEntry) (list []*recordEntry) {
	for {
		var token *tokenEntry
		for _, t := range a.tokens {
			r := t.redemption
			earlierOperator := r != nil && t.token.Kind == record.TokenOperator && r.before(recordOrderOf(e))
			authorizes := earlierOperator && record.KeyIDOf(r.body.(*record.Redeem).Public) == e.rec.Key
			if authorizes && (token == nil || r.before(recordOrderOf(token.redemption))) {
				token = t
			}
		}

		if token == nil {
			slices.Reverse(list)
			return list
		}
		list = append(list, token.redemption, token.effectiveRecord)
		e = token.effectiveRecord
	}
}

// NodeRevocations returns the records from which OpenPast learns all revoked nodes, or nil if there are none.
func (g *Gossip) NodeRevocations() (records [][]byte) {
	auth := g.currentState.Load().auth
	for id := range auth.revokedNodes() {
		records = append(records, g.Revocations(id, auth.nodeKeys[id])...)
	}
	slices.SortFunc(records, bytes.Compare)
	return slices.CompactFunc(records, bytes.Equal)
}

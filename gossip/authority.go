package gossip

import (
	"cmp"
	"crypto/ed25519"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// keyRole is the role of a key that signs records.
type keyRole string

const (
	roleOperator keyRole = "operator"
	roleDeployer keyRole = "deploy"
	roleSigner   keyRole = "signer"
	roleIssuer   keyRole = "issuer"
	roleNode     keyRole = "node"
)

// mayWrite reports whether a role may write a kind of record. A deploy key is further limited by its scope, and a
// signer may only redeem tokens assigned to it. No role may write a genesis record: a node receives that with its
// identity and accepts no other.
func mayWrite(a keyRole, k record.Kind) bool {
	switch k {
	case record.KindToken, record.KindRevoke, record.KindRegion, record.KindBackup:
		return a == roleOperator
	case record.KindRevision, record.KindPointer, record.KindSecret, record.KindPurge:
		return a == roleOperator || a == roleDeployer
	case record.KindRedeem:
		return a == roleSigner
	case record.KindDomain:
		return a == roleOperator || a == roleDeployer || a == roleNode
	case record.KindWeb, record.KindDomainState:
		return a == roleIssuer
	case record.KindPrimary, record.KindGood:
		return a == roleNode
	}
	return false
}

// recordOrder is a position in the total order of records: the timestamp, with the record ID as a tiebreaker.
type recordOrder struct {
	hlc record.HLC
	id  perigee.Digest
}

func recordOrderOf(e *recordEntry) recordOrder { return recordOrder{e.rec.HLC, e.id} }

func (s recordOrder) compare(o recordOrder) int {
	return cmp.Or(cmp.Compare(s.hlc, o.hlc), compareDigests(s.id, o.id))
}

func (s recordOrder) before(e *recordEntry) bool {
	return s.hlc < e.rec.HLC || (s.hlc == e.rec.HLC && compareDigests(s.id, e.id) < 0)
}

// before reports whether e sorts before s.
func (e *recordEntry) before(s recordOrder) bool { return recordOrderOf(e) != s && !s.before(e) }

// permissionGrant is the permission that a key received by redeeming a token. It stores the full public key, because
// users choose their keys and could generate two with the same short ID.
type permissionGrant struct {
	publicKey ed25519.PublicKey
	role      keyRole
	scope     record.Scope
	name      string // the name in the token
	inEffect  bool   // false if the token redemption was invalid, for example because the token was already used
}

// authState holds the permissions of all keys. It is built by replaying the authorization records in timestamp order,
// so it does not depend on arrival order. It is immutable after newAuthState.
//
// The checkMayStore method decides whether a record may be stored. It depends only on the presence of other records,
// never on their absence, so that nodes converge. The checkAuthorized method decides whether a record is effective,
// which also depends on revocations. All nodes store and ignore a record written after its key was revoked.
type authState struct {
	genesis           *record.Genesis
	archivedLogins    *loginArchive                       // archived old logins; their grants and tokens are not in the maps below
	epoch             uint32                              // incremented each time the cluster is restored from a backup
	grants            map[perigee.KeyID][]permissionGrant // in redemption order, including ineffective grants
	tokens            map[perigee.KeyID]*tokenEntry
	assignedNames     map[perigee.KeyID]string // names from genesis records and renames, which override those in tokens
	nodeKeys          map[perigee.NodeID]ed25519.PublicKey
	keyRevokedAt      map[perigee.KeyID]recordOrder
	nodeRevokedAt     map[perigee.NodeID]recordOrder
	rejectionByRecord map[perigee.Digest]*RefusedError // why each authorization record has no effect; nil for a record that is valid
}

type tokenEntry struct {
	effectiveRecord *recordEntry // the valid record that created the token, or nil
	token           *record.Token
	tokenRecords    []*recordEntry // all records for this token, effective or not
	redemption      *recordEntry
}

// newAuthState replays sorted authorization records on top of the archived logins.
func newAuthState(genesis *record.Genesis, governing []*recordEntry, logins *loginArchive) *authState {
	n := len(governing)
	a := &authState{
		genesis:           genesis,
		archivedLogins:    logins,
		assignedNames:     map[perigee.KeyID]string{},
		grants:            make(map[perigee.KeyID][]permissionGrant, n/2),
		tokens:            make(map[perigee.KeyID]*tokenEntry, n/2), // two records per login
		nodeKeys:          map[perigee.NodeID]ed25519.PublicKey{},
		rejectionByRecord: make(map[perigee.Digest]*RefusedError, n),
		keyRevokedAt:      map[perigee.KeyID]recordOrder{},
		nodeRevokedAt:     map[perigee.NodeID]recordOrder{},
	}
	for _, e := range governing {
		var verdict *RefusedError
		switch body := e.body.(type) {
		case *record.Genesis:
			a.beginEpoch(e, body)
		case *record.Token:
			verdict = a.replayToken(e, body)
		case *record.Redeem:
			verdict = a.replayRedemption(e, body)
		case *record.Revoke:
			verdict = a.replayRevocation(e, body)
		}
		a.rejectionByRecord[e.id] = verdict
	}
	return a
}

func (a *authState) addGrant(to perigee.KeyID, g permissionGrant) {
	a.grants[to] = append(slices.Clip(a.grantsOf(to)), g)
}

// grantsOf returns the permissions that a key received by redeeming tokens.
func (a *authState) grantsOf(key perigee.KeyID) []permissionGrant {
	if list, ok := a.grants[key]; ok {
		return list
	}
	return a.archivedLogins.grants(key)
}

// tokenOf returns the token with the given key ID, or nil.
func (a *authState) tokenOf(key perigee.KeyID) *tokenEntry {
	if t := a.tokens[key]; t != nil {
		return t
	}
	return a.archivedLogins.token(key)
}

// beginEpoch applies a genesis record, which starts a new epoch when the cluster is created or restored. Users keep
// their permissions, including earlier operators. Nodes of the previous epoch cease to be members, which frees their
// names.
func (a *authState) beginEpoch(e *recordEntry, g *record.Genesis) {
	a.epoch = e.rec.Epoch
	a.addGrant(record.KeyIDOf(g.Operator), permissionGrant{publicKey: g.Operator, role: roleOperator, inEffect: true})
	if g.OperatorName != "" {
		a.assignedNames[record.KeyIDOf(g.Operator)] = g.OperatorName
	}
	clear(a.nodeKeys)
	clear(a.nodeRevokedAt)
}

func (a *authState) replayToken(e *recordEntry, t *record.Token) *RefusedError {
	st := a.tokenOf(e.subjectKeyID)
	if st == nil {
		st = &tokenEntry{}
	}
	a.tokens[e.subjectKeyID] = st
	st.tokenRecords = append(st.tokenRecords, e)
	if err := a.checkAuthorized(e); err != nil {
		return err
	}
	if st.effectiveRecord != nil {
		return newRefusedError(RuleUsed, "token %s already exists", e.subjectKeyID)
	}
	st.effectiveRecord, st.token = e, t
	if t.Renames != "" {
		a.assignedNames[t.Renames] = t.Name
	}
	return nil
}

func (a *authState) replayRedemption(e *recordEntry, r *record.Redeem) *RefusedError {
	verdict := a.checkRedemption(e, r)
	st := a.tokenOf(r.Token)
	if st == nil {
		return verdict
	}
	if verdict == nil {
		st.redemption = e
		a.bindNodeKey(e.signer.ID, e.signerKey)
		if st.token.Kind == record.TokenNode {
			a.bindNodeKey(r.Node, r.Public)
		}
	}
	// Register the key even if the redemption is ineffective, so that every node can verify and store the key's records
	// and agree that they have no effect.
	for _, other := range st.tokenRecords {
		if !redemptionMatchesToken(e, other) {
			continue
		}
		t := other.body.(*record.Token)
		g := permissionGrant{publicKey: r.Public, name: t.Name, inEffect: verdict == nil && t == st.token}
		switch t.Kind {
		case record.TokenOperator:
			g.role = roleOperator
		case record.TokenDeploy:
			g.role, g.scope = roleDeployer, t.Scope
		default:
			continue
		}
		a.addGrant(e.subjectKeyID, g)
	}
	return verdict
}

// redemptionMatchesToken reports whether a redemption matches a token record, ignoring timestamps. The epoch and signer
// must match, a node name must be present exactly for node tokens, and the bearer's proof must be valid.
func redemptionMatchesToken(e, other *recordEntry) bool {
	r, t := e.body.(*record.Redeem), other.body.(*record.Token)
	if other.rec.Epoch != e.rec.Epoch || t.Signer != e.signer.ID || (t.Kind == record.TokenNode) != (r.Node != "") {
		return false
	}
	if e.tokenKey == nil && ed25519.Verify(t.Public, record.RedeemMessage(e.rec.Cluster, r.Public, r.Node), r.Proof) {
		e.tokenKey = t.Public
	}
	return t.Public.Equal(e.tokenKey)
}

func (a *authState) bindNodeKey(id perigee.NodeID, key ed25519.PublicKey) {
	if a.nodeKeys[id] == nil {
		a.nodeKeys[id] = key
	}
}

// checkRedemption returns the reason why a token redemption is invalid, or nil.
func (a *authState) checkRedemption(e *recordEntry, r *record.Redeem) *RefusedError {
	if err := a.checkMayStore(e); err != nil {
		return err
	}
	st := a.tokenOf(r.Token)
	if st.effectiveRecord == nil {
		return newRefusedError(RuleRevoked, "token %s was created by a key without permission to create tokens: ask an operator for a new one", r.Token)
	}
	t := st.token
	if !redemptionMatchesToken(e, st.effectiveRecord) {
		return newRefusedError(RuleRight, "token %s can only be redeemed by %s, as a %s token", r.Token, t.Signer, t.Kind)
	}
	if end, ok := a.nodeRevokedAt[e.signer.ID]; ok && end.before(e) {
		return newRefusedError(RuleRevoked, "node %s was revoked and cannot redeem tokens", e.signer.ID)
	}
	if end, ok := a.keyRevokedAt[r.Token]; ok && end.before(e) {
		return newRefusedError(RuleRevoked, "token %s was revoked: ask an operator for a new one", r.Token)
	}
	if at := e.rec.HLC.Time(); !at.Before(t.ExpiresAt()) {
		return newRefusedError(RuleExpired, "token %s expired at %s and was used at %s: ask an operator for a new one",
			r.Token, formatTime(t.ExpiresAt()), formatTime(at))
	}
	if st.redemption != nil {
		return newRefusedError(RuleUsed, "token %s was used at %s: a token works once, ask an operator for a new one",
			r.Token, formatTime(st.redemption.rec.HLC.Time()))
	}
	if t.Kind != record.TokenNode {
		return nil
	}
	if key := a.nodeKeys[r.Node]; key != nil && !key.Equal(r.Public) {
		return newRefusedError(RuleUsed, "node name %s belongs to another key: choose another name; names are never reused", r.Node)
	}
	if r.Node == e.signer.ID && !e.signerKey.Equal(r.Public) {
		return newRefusedError(RuleUsed, "node name %s is already used by the signer node: choose another name", r.Node)
	}
	return nil
}

func (a *authState) replayRevocation(e *recordEntry, r *record.Revoke) *RefusedError {
	if err := a.checkAuthorized(e); err != nil {
		return err
	}
	if r.Key != "" {
		if _, done := a.keyRevokedAt[r.Key]; !done {
			a.keyRevokedAt[r.Key] = recordOrderOf(e)
		}
		return nil
	}
	if _, done := a.nodeRevokedAt[r.Node]; !done {
		a.nodeRevokedAt[r.Node] = recordOrderOf(e)
	}
	return nil
}

// checkMayStore checks whether a record may be stored: it must be signed by a known key that was at some time
// permitted to write it. RuleAuthor means that the key is unknown, which may change when more records arrive. The first
// successful check caches the author in the entry; until then, the entry must not be shared between goroutines.
func (a *authState) checkMayStore(e *recordEntry) *RefusedError {
	switch body := e.body.(type) {
	case *record.Genesis:
		return nil // parse accepts only the configured genesis record
	case *record.Redeem:
		return a.checkMayStoreRedemption(e, body)
	}
	if e.isNodeRecord() {
		return a.checkMayStoreNodeRecord(e)
	}
	known := a.grantsOf(e.rec.Key)
	if len(known) == 0 {
		return newRefusedError(RuleAuthor, "key %s is not known to this cluster: log in with a token, or retry in a few seconds if you just did", e.rec.Key)
	}
	for i := 0; e.authorKey == nil && i < len(known); i++ {
		if (e.fromSnapshot && grantsHaveSamePublicKey(known)) || e.rec.Verify(known[i].publicKey) == nil {
			e.authorKey = known[i].publicKey
		}
	}
	if e.authorKey == nil {
		return newRefusedError(RuleSignature, "key %s did not sign this %s record, or it was changed since", e.rec.Key, e.rec.Kind)
	}
	return checkGrants(known, e, false)
}

// grantsHaveSamePublicKey reports whether all grants have the same public key, that is, whether the key ID has no
// collision.
func grantsHaveSamePublicKey(grants []permissionGrant) bool {
	return !slices.ContainsFunc(grants, func(g permissionGrant) bool { return !g.publicKey.Equal(grants[0].publicKey) })
}

func (a *authState) checkMayStoreRedemption(e *recordEntry, r *record.Redeem) *RefusedError {
	if !e.hasValidNodeSignature() {
		return newRefusedError(RuleSignature, "node %s did not sign this token redemption, or it was changed since", e.signer.ID)
	}
	e.authorKey = e.signerKey
	if !e.signer.HasRole(perigee.RoleSigner) || !mayWrite(roleSigner, e.rec.Kind) {
		return newRefusedError(RuleRight, "node %s has no signer role and cannot redeem tokens", e.signer.ID)
	}
	st := a.tokenOf(r.Token)
	if st == nil {
		return newRefusedError(RuleAuthor, "token %s is unknown to this node; it may not have replicated yet", r.Token)
	}
	if !slices.ContainsFunc(st.tokenRecords, func(other *recordEntry) bool { return redemptionMatchesToken(e, other) }) {
		t := st.tokenRecords[0].body.(*record.Token)
		return newRefusedError(RuleRight, "the redemption of token %s through signer node %s (new node name %q) is invalid: this %s token can only be redeemed by %s, and the new key must be signed with the token's secret",
			r.Token, e.signer.ID, r.Node, t.Kind, t.Signer)
	}
	return nil
}

// checkMayStoreNodeRecord checks a record signed by a node. Publishing certificates requires the issuer role. Any node
// may write a record.Primary, because it can only do what the primary for a function's storage can,
// and a record.GoodRevision, because it can only retain a revision that a user has deployed. Whether its record.Domain
// has an effect depends on the function (see checkDomainRecord).
func (a *authState) checkMayStoreNodeRecord(e *recordEntry) *RefusedError {
	if !e.hasValidNodeSignature() {
		return newRefusedError(RuleSignature, "node %s did not sign this record, or it was changed since", e.signer.ID)
	}
	e.authorKey = e.signerKey
	if !mayWrite(roleNode, e.rec.Kind) && !(e.signer.HasRole(perigee.RoleIssuer) && mayWrite(roleIssuer, e.rec.Kind)) {
		return newRefusedError(RuleRight, "node %s has no issuer role and cannot publish certificates", e.signer.ID)
	}
	return nil
}

// checkSignerNotRevoked rejects a record that a node wrote after it was revoked.
func (a *authState) checkSignerNotRevoked(e *recordEntry) *RefusedError {
	end, ok := a.nodeRevokedAt[e.signer.ID]
	if !ok || !end.before(e) {
		end, ok = a.keyRevokedAt[e.rec.Key]
	}
	if ok && end.before(e) {
		return newRefusedError(RuleRevoked, "node %s was revoked and cannot write records", e.signer.ID)
	}
	return nil
}

// checkAuthorized returns the reason why a record's author was not permitted to write it, or nil. While the
// authorization records are being replayed it considers only the earlier ones; afterwards it considers all of them.
func (a *authState) checkAuthorized(e *recordEntry) *RefusedError {
	if err := a.checkMayStore(e); err != nil {
		return err
	}
	if e.isNodeRecord() {
		return a.checkSignerNotRevoked(e)
	}
	if err := checkGrants(a.grantsOf(e.rec.Key), e, true); err != nil {
		return err
	}
	if end, ok := a.keyRevokedAt[e.rec.Key]; ok && end.before(e) {
		return newRefusedError(RuleRevoked, "key %s was revoked at %s: log in with a new token", e.rec.Key, formatTime(end.hlc.Time()))
	}
	return nil
}

// checkGrants checks a record against its author's permissions. If inForce is set, grants from invalid token
// redemptions are ignored.
func checkGrants(grants []permissionGrant, e *recordEntry, inForce bool) *RefusedError {
	var err *RefusedError
	for _, g := range grants {
		switch {
		case (inForce && !g.inEffect) || !g.publicKey.Equal(e.authorKey):
			continue
		case !mayWrite(g.role, e.rec.Kind):
			err = newRefusedError(RuleRight, "key %s is a %s key and may not write %s records: ask an operator", e.rec.Key, g.role, e.rec.Kind)
			continue
		case g.role == roleOperator:
			return nil
		}
		err = g.checkScope(e)
		if rev, ok := e.body.(*record.Revision); ok && inForce && err == nil {
			err = g.coversContainer(e.rec.Key, &rev.Manifest)
		}
		if err == nil {
			return nil
		}
	}
	if err == nil {
		err = newRefusedError(RuleRevoked, "key %s has no permissions because its token was invalid; log in with a new one", e.rec.Key)
	}
	return err
}

// checkScope checks that the grant covers the function name and, for a revision, the manifest. checkMayDeploy
// separately checks that a placement-only key leaves the code unchanged.
func (g permissionGrant) checkScope(e *recordEntry) *RefusedError {
	if p, ok := e.body.(*record.Pointer); g.scope.PlacementOnly && (!ok || p.Revision.IsZero()) {
		return newRefusedError(RuleScope, "key %s may change where functions run (`perigee placement set`), and nothing else: ask an operator for a wider token", e.rec.Key)
	}
	switch body := e.body.(type) {
	case *record.Revision:
		return g.coversManifest(e.rec.Key, &body.Manifest)
	case *record.Pointer:
		return g.coversFunction(e.rec.Key, body.Function)
	case *record.Secret:
		return g.coversFunction(e.rec.Key, body.Function)
	case *record.Domain:
		if !g.scope.AllowsHost(body.Host) {
			return newRefusedError(RuleScope, "key %s may claim only hosts matching %s, not %q; ask an operator for a wider token",
				e.rec.Key, formatPatterns(g.scope.Hosts), body.Host)
		}
		return g.coversFunction(e.rec.Key, body.Function)
	case *record.Purge:
		if body.Function == "" && len(g.scope.Functions) > 0 {
			return newRefusedError(RuleScope, "key %s may purge only responses of functions matching %s: name one with --function, or ask an operator for a wider token",
				e.rec.Key, formatPatterns(g.scope.Functions))
		}
		return g.coversFunction(e.rec.Key, body.Function)
	}
	return newRefusedError(RuleRight, "key %s may not write %s records", e.rec.Key, e.rec.Kind)
}

func (g permissionGrant) coversFunction(key perigee.KeyID, name string) *RefusedError {
	if !g.scope.AllowsFunction(name) {
		return newRefusedError(RuleScope, "key %s may deploy only functions matching %s, not %q; ask an operator for a wider token",
			key, formatPatterns(g.scope.Functions), name)
	}
	return nil
}

func (g permissionGrant) coversManifest(key perigee.KeyID, m *perigee.Manifest) *RefusedError {
	if err := g.coversFunction(key, m.Name); err != nil {
		return err
	}
	for _, r := range m.Routes {
		if r.Host != "" && !g.scope.AllowsHost(r.Host) {
			return newRefusedError(RuleScope, "key %s may claim only hosts matching %s, not %q; ask an operator for a wider token",
				key, formatPatterns(g.scope.Hosts), r.Host)
		}
	}
	if !g.scope.AllowsPlacement(&m.Placement) {
		return newRefusedError(RuleScope, "key %s may place functions only within %s: list only those locations in placement.residency or placement.pin, or ask an operator for a wider token",
			key, formatPatterns(g.scope.Placements))
	}
	return nil
}

// coversContainer checks the permission for native code. It decides whether a record takes effect, but not whether it is
// stored, because earlier releases store the record and all nodes must end up with the same set.
func (g permissionGrant) coversContainer(key perigee.KeyID, m *perigee.Manifest) *RefusedError {
	if m.NeedsSandbox() && !g.scope.Containers {
		return newRefusedError(RuleScope, "key %s may not deploy containers or functions on V8: ask an operator for a token created with --containers", key)
	}
	return nil
}

// checkMayDeploy checks that the author of a deployment record (pointer) may deploy a revision with this manifest. The
// author's scope must cover the manifest, regardless of who wrote the revision. The keeps callback returns an error if
// the deployment changes more than the placement.
func (a *authState) checkMayDeploy(pointer *recordEntry, m *perigee.Manifest, keeps func() *RefusedError) *RefusedError {
	var err *RefusedError
	for _, g := range a.grantsOf(pointer.rec.Key) {
		if !g.inEffect || !g.publicKey.Equal(pointer.authorKey) || !mayWrite(g.role, record.KindPointer) {
			continue
		}
		if g.role == roleOperator {
			return nil
		}
		if err = g.coversManifest(pointer.rec.Key, m); err == nil && g.scope.PlacementOnly {
			err = keeps()
		} else if err == nil {
			err = g.coversContainer(pointer.rec.Key, m)
		}
		if err == nil {
			return nil
		}
	}
	return err
}

// isPlacementOnly reports whether the entry's author is limited to placement changes.
func (a *authState) isPlacementOnly(e *recordEntry) bool {
	only := false
	for _, g := range a.grantsOf(e.rec.Key) {
		if !g.inEffect || !g.publicKey.Equal(e.authorKey) {
			continue
		}
		if g.role == roleOperator || !g.scope.PlacementOnly {
			return false
		}
		only = true
	}
	return only
}

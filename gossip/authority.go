package gossip

import (
	"cmp"
	"crypto/ed25519"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// author is the role of a key that signs records.
type author string

const (
	operator author = "operator"
	deployer author = "deploy"
	signer   author = "signer"
	issuer   author = "issuer"
	anyNode  author = "node"
)

// mayWrite reports whether a role may write a kind of record. A deploy key is further limited by its scope, and a
// signer may only redeem tokens assigned to it. No role may write a genesis record: a node receives that with its
// identity and accepts no other.
func mayWrite(a author, k record.Kind) bool {
	switch k {
	case record.KindToken, record.KindRevoke, record.KindRegion:
		return a == operator
	case record.KindRevision, record.KindPointer, record.KindSecret, record.KindPurge:
		return a == operator || a == deployer
	case record.KindRedeem:
		return a == signer
	case record.KindWeb:
		return a == issuer
	case record.KindHome:
		return a == anyNode
	}
	return false
}

// stamp is a position in the total order of records: the timestamp, with the record ID as a tiebreaker.
type stamp struct {
	hlc record.HLC
	id  perigee.Digest
}

func stampOf(e *entry) stamp { return stamp{e.rec.HLC, e.id} }

func (s stamp) compare(o stamp) int {
	return cmp.Or(cmp.Compare(s.hlc, o.hlc), compareDigests(s.id, o.id))
}

func (s stamp) before(e *entry) bool {
	return s.hlc < e.rec.HLC || s.hlc == e.rec.HLC && compareDigests(s.id, e.id) < 0
}

// before reports whether e sorts before s.
func (e *entry) before(s stamp) bool { return stampOf(e) != s && !s.before(e) }

// grant is the permission that a key received by redeeming a token. It stores the full public key, because users choose
// their keys and could generate two with the same short ID.
type grant struct {
	public  ed25519.PublicKey
	as      author
	scope   record.Scope
	inForce bool // false if the redemption was ineffective, for example because the token was already used
}

// authority holds the permissions of all keys. It is built by replaying the authorization records in timestamp order,
// so it does not depend on arrival order. It is immutable after newAuthority.
//
// The admits method decides whether a record may be stored. It depends only on the presence of other records, never on
// their absence, so that nodes converge. The allows method decides whether a record is effective, which also depends on
// revocations. All nodes store and ignore a record written after its key was revoked.
type authority struct {
	genesis       *record.Genesis
	logins        *loginTable               // archived old logins; their grants and tokens are not in the maps below
	epoch         uint32                    // the current epoch
	grants        map[perigee.KeyID][]grant // in redemption order, including ineffective grants
	tokens        map[perigee.KeyID]*tokenEntry
	nodes         map[perigee.NodeID]ed25519.PublicKey
	keyRevokedAt  map[perigee.KeyID]stamp
	nodeRevokedAt map[perigee.NodeID]stamp
	verdicts      map[perigee.Digest]*RefusedError // why each authorization record is ineffective; nil if effective
}

type tokenEntry struct {
	entry    *entry // the effective token record, or nil
	token    *record.Token
	all      []*entry // all records for this token, effective or not
	redeemed *entry
}

// newAuthority replays sorted authorization records on top of the archived logins.
func newAuthority(genesis *record.Genesis, governing []*entry, logins *loginTable) *authority {
	n := len(governing)
	a := &authority{
		genesis: genesis, logins: logins,
		grants: make(map[perigee.KeyID][]grant, n/2), tokens: make(map[perigee.KeyID]*tokenEntry, n/2), // two records per login
		nodes: map[perigee.NodeID]ed25519.PublicKey{}, verdicts: make(map[perigee.Digest]*RefusedError, n),
		keyRevokedAt: map[perigee.KeyID]stamp{}, nodeRevokedAt: map[perigee.NodeID]stamp{},
	}
	for _, e := range governing {
		var verdict *RefusedError
		switch body := e.body.(type) {
		case *record.Genesis:
			a.beginEpoch(e, body)
		case *record.Token:
			verdict = a.replayToken(e, body)
		case *record.Redeem:
			verdict = a.replayRedeem(e, body)
		case *record.Revoke:
			verdict = a.replayRevoke(e, body)
		}
		a.verdicts[e.id] = verdict
	}
	return a
}

func (a *authority) grant(to perigee.KeyID, g grant) {
	a.grants[to] = append(slices.Clip(a.grantsOf(to)), g)
}

// grantsOf returns the permissions that a key received by redeeming tokens.
func (a *authority) grantsOf(key perigee.KeyID) []grant {
	if list, ok := a.grants[key]; ok {
		return list
	}
	return a.logins.grants(key)
}

// tokenOf returns the token with the given key ID, or nil.
func (a *authority) tokenOf(key perigee.KeyID) *tokenEntry {
	if t := a.tokens[key]; t != nil {
		return t
	}
	return a.logins.token(key)
}

// beginEpoch replays a genesis record. Users keep their permissions, including earlier operators. Nodes of the previous
// epoch cease to be members, which frees their names.
func (a *authority) beginEpoch(e *entry, g *record.Genesis) {
	a.epoch = e.rec.Epoch
	a.grant(record.KeyIDOf(g.Operator), grant{public: g.Operator, as: operator, inForce: true})
	clear(a.nodes)
	clear(a.nodeRevokedAt)
}

func (a *authority) replayToken(e *entry, t *record.Token) *RefusedError {
	st := a.tokenOf(e.subject)
	if st == nil {
		st = &tokenEntry{}
	}
	a.tokens[e.subject] = st
	st.all = append(st.all, e)
	if err := a.allows(e); err != nil {
		return err
	}
	if st.entry != nil {
		return refuse(RuleUsed, "token %s already exists", e.subject)
	}
	st.entry, st.token = e, t
	return nil
}

func (a *authority) replayRedeem(e *entry, r *record.Redeem) *RefusedError {
	verdict := a.checkRedeem(e, r)
	st := a.tokenOf(r.Token)
	if st == nil {
		return verdict
	}
	if verdict == nil {
		st.redeemed = e
		a.bind(e.signer.ID, e.signerKey)
		if st.token.Kind == record.TokenNode {
			a.bind(r.Node, r.Public)
		}
	}
	// Register the key even if the redemption is ineffective, so that every node can verify and store the key's records
	// and agree that they have no effect.
	for _, other := range st.all {
		if !redeems(e, other) {
			continue
		}
		t := other.body.(*record.Token)
		g := grant{public: r.Public, inForce: verdict == nil && t == st.token}
		switch t.Kind {
		case record.TokenOperator:
			g.as = operator
		case record.TokenDeploy:
			g.as, g.scope = deployer, t.Scope
		default:
			continue
		}
		a.grant(e.subject, g)
	}
	return verdict
}

// redeems reports whether a redemption matches a token record, ignoring timestamps. The epoch and signer must match, a
// node name must be present exactly for node tokens, and the bearer's proof must be valid.
func redeems(e, other *entry) bool {
	r, t := e.body.(*record.Redeem), other.body.(*record.Token)
	if other.rec.Epoch != e.rec.Epoch || t.Signer != e.signer.ID || (t.Kind == record.TokenNode) != (r.Node != "") {
		return false
	}
	if e.tokenKey == nil && ed25519.Verify(t.Public, record.RedeemMessage(e.rec.Cluster, r.Public, r.Node), r.Proof) {
		e.tokenKey = t.Public
	}
	return t.Public.Equal(e.tokenKey)
}

func (a *authority) bind(id perigee.NodeID, key ed25519.PublicKey) {
	if a.nodes[id] == nil {
		a.nodes[id] = key
	}
}

// checkRedeem returns the reason a redemption is ineffective, or nil.
func (a *authority) checkRedeem(e *entry, r *record.Redeem) *RefusedError {
	if err := a.admits(e); err != nil {
		return err
	}
	st := a.tokenOf(r.Token)
	if st.entry == nil {
		return refuse(RuleRevoked, "token %s was created by a key without permission to create tokens: ask an operator for a new one", r.Token)
	}
	t := st.token
	if !redeems(e, st.entry) {
		return refuse(RuleRight, "token %s can only be redeemed by %s, as a %s token", r.Token, t.Signer, t.Kind)
	}
	if end, ok := a.nodeRevokedAt[e.signer.ID]; ok && end.before(e) {
		return refuse(RuleRevoked, "node %s was revoked and cannot redeem tokens", e.signer.ID)
	}
	if end, ok := a.keyRevokedAt[r.Token]; ok && end.before(e) {
		return refuse(RuleRevoked, "token %s was revoked: ask an operator for a new one", r.Token)
	}
	if at := e.rec.HLC.Time(); !at.Before(t.ExpiresAt()) {
		return refuse(RuleExpired, "token %s expired at %s and was used at %s: ask an operator for a new one",
			r.Token, timeText(t.ExpiresAt()), timeText(at))
	}
	if st.redeemed != nil {
		return refuse(RuleUsed, "token %s was used at %s: a token works once, ask an operator for a new one",
			r.Token, timeText(st.redeemed.rec.HLC.Time()))
	}
	if t.Kind != record.TokenNode {
		return nil
	}
	if key := a.nodes[r.Node]; key != nil && !key.Equal(r.Public) {
		return refuse(RuleUsed, "node name %s belongs to another key: choose another name; names are never reused", r.Node)
	}
	if r.Node == e.signer.ID && !e.signerKey.Equal(r.Public) {
		return refuse(RuleUsed, "node name %s is the signer's own: choose another name", r.Node)
	}
	return nil
}

func (a *authority) replayRevoke(e *entry, r *record.Revoke) *RefusedError {
	if err := a.allows(e); err != nil {
		return err
	}
	if r.Key != "" {
		if _, done := a.keyRevokedAt[r.Key]; !done {
			a.keyRevokedAt[r.Key] = stampOf(e)
		}
		return nil
	}
	if _, done := a.nodeRevokedAt[r.Node]; !done {
		a.nodeRevokedAt[r.Node] = stampOf(e)
	}
	return nil
}

// admits checks whether a record may be stored: it must be signed by a known key that was at some time permitted to
// write it. RuleAuthor means that the key is unknown, which may change when more records arrive. The first successful
// check caches the author in the entry; until then, the entry must not be shared between goroutines.
func (a *authority) admits(e *entry) *RefusedError {
	switch body := e.body.(type) {
	case *record.Genesis:
		return nil // parse accepts only the configured genesis record
	case *record.Redeem:
		return a.admitsRedeem(e, body)
	case *record.Web, *record.Home:
		return a.admitsNode(e)
	}
	known := a.grantsOf(e.rec.Key)
	if len(known) == 0 {
		return refuse(RuleAuthor, "key %s is not known to this cluster: log in with a token, or retry in a few seconds if you just did", e.rec.Key)
	}
	for i := 0; e.author == nil && i < len(known); i++ {
		if e.sealed && singleKey(known) || e.rec.Verify(known[i].public) == nil {
			e.author = known[i].public
		}
	}
	if e.author == nil {
		return refuse(RuleSignature, "key %s did not sign this %s record, or it was changed since", e.rec.Key, e.rec.Kind)
	}
	return checkGrants(known, e, false)
}

// singleKey reports whether all grants have the same public key, that is, whether the key ID has no collision.
func singleKey(grants []grant) bool {
	return !slices.ContainsFunc(grants, func(g grant) bool { return !g.public.Equal(grants[0].public) })
}

func (a *authority) admitsRedeem(e *entry, r *record.Redeem) *RefusedError {
	if e.author == nil && !e.sealed && e.rec.Verify(e.signerKey) != nil {
		return refuse(RuleSignature, "node %s did not sign this redemption, or it was changed since", e.signer.ID)
	}
	e.author = e.signerKey
	if !e.signer.HasRole(perigee.RoleSigner) || !mayWrite(signer, e.rec.Kind) {
		return refuse(RuleRight, "node %s has no signer role and cannot redeem tokens", e.signer.ID)
	}
	st := a.tokenOf(r.Token)
	if st == nil {
		return refuse(RuleAuthor, "token %s is unknown to this node; it may not have replicated yet", r.Token)
	}
	if !slices.ContainsFunc(st.all, func(other *entry) bool { return redeems(e, other) }) {
		t := st.all[0].body.(*record.Token)
		return refuse(RuleRight, "the redemption of token %s by node %s for node %q is invalid: this %s token can only be redeemed by %s, and the bearer must sign the new key",
			r.Token, e.signer.ID, r.Node, t.Kind, t.Signer)
	}
	return nil
}

// admitsNode checks a record signed by a node. Publishing certificates requires the issuer role. Any node may write a
// Home record, which can only declare its own signer to be the primary.
func (a *authority) admitsNode(e *entry) *RefusedError {
	if e.author == nil && e.rec.Verify(e.signerKey) != nil {
		return refuse(RuleSignature, "node %s did not sign this record, or it was changed since", e.signer.ID)
	}
	e.author = e.signerKey
	if !mayWrite(anyNode, e.rec.Kind) && !(e.signer.HasRole(perigee.RoleIssuer) && mayWrite(issuer, e.rec.Kind)) {
		return refuse(RuleRight, "node %s has no issuer role and cannot publish certificates", e.signer.ID)
	}
	return nil
}

// allowsNode rejects a record that a node wrote after it was revoked.
func (a *authority) allowsNode(e *entry) *RefusedError {
	end, ok := a.nodeRevokedAt[e.signer.ID]
	if !ok || !end.before(e) {
		end, ok = a.keyRevokedAt[e.rec.Key]
	}
	if ok && end.before(e) {
		return refuse(RuleRevoked, "node %s was revoked and cannot write records", e.signer.ID)
	}
	return nil
}

// allows returns the reason a record is ineffective, or nil. During replay it considers only the earlier authorization
// records; afterwards it considers all of them.
func (a *authority) allows(e *entry) *RefusedError {
	if err := a.admits(e); err != nil {
		return err
	}
	if e.rec.Kind == record.KindWeb || e.rec.Kind == record.KindHome {
		return a.allowsNode(e)
	}
	if err := checkGrants(a.grantsOf(e.rec.Key), e, true); err != nil {
		return err
	}
	if end, ok := a.keyRevokedAt[e.rec.Key]; ok && end.before(e) {
		return refuse(RuleRevoked, "key %s was revoked at %s: log in with a new token", e.rec.Key, timeText(end.hlc.Time()))
	}
	return nil
}

// checkGrants checks a record against its author's permissions. If inForce is set, only effective grants count.
func checkGrants(grants []grant, e *entry, inForce bool) *RefusedError {
	var err *RefusedError
	for _, g := range grants {
		switch {
		case inForce && !g.inForce || !g.public.Equal(e.author):
			continue
		case !mayWrite(g.as, e.rec.Kind):
			err = refuse(RuleRight, "key %s is a %s key and may not write %s records: ask an operator", e.rec.Key, g.as, e.rec.Kind)
			continue
		case g.as == operator:
			return nil
		}
		if err = g.checkScope(e); err == nil {
			return nil
		}
	}
	if err == nil {
		err = refuse(RuleRevoked, "key %s has no permissions because its token was invalid; log in with a new one", e.rec.Key)
	}
	return err
}

// checkScope checks that the grant covers the function name and, for a revision, the manifest. allowsLive separately
// checks that a placement-only key leaves the code unchanged.
func (g grant) checkScope(e *entry) *RefusedError {
	if p, ok := e.body.(*record.Pointer); g.scope.PlacementOnly && (!ok || p.Revision.IsZero()) {
		return refuse(RuleScope, "key %s may change where functions run (`perigee placement set`), and nothing else: ask an operator for a wider token", e.rec.Key)
	}
	switch body := e.body.(type) {
	case *record.Revision:
		return g.coversManifest(e.rec.Key, &body.Manifest)
	case *record.Pointer:
		return g.coversFunction(e.rec.Key, body.Function)
	case *record.Secret:
		return g.coversFunction(e.rec.Key, body.Function)
	case *record.Purge:
		if body.Function == "" && len(g.scope.Functions) > 0 {
			return refuse(RuleScope, "key %s may purge only responses of functions matching %s: name one with --function, or ask an operator for a wider token",
				e.rec.Key, listText(g.scope.Functions))
		}
		return g.coversFunction(e.rec.Key, body.Function)
	}
	return refuse(RuleRight, "key %s may not write %s records", e.rec.Key, e.rec.Kind)
}

func (g grant) coversFunction(key perigee.KeyID, name string) *RefusedError {
	if !g.scope.AllowsFunction(name) {
		return refuse(RuleScope, "key %s may deploy only functions matching %s, not %q; ask an operator for a wider token",
			key, listText(g.scope.Functions), name)
	}
	return nil
}

func (g grant) coversManifest(key perigee.KeyID, m *perigee.Manifest) *RefusedError {
	if err := g.coversFunction(key, m.Name); err != nil {
		return err
	}
	for _, r := range m.Routes {
		if r.Host != "" && !g.scope.AllowsHost(r.Host) {
			return refuse(RuleScope, "key %s may claim only hosts matching %s, not %q; ask an operator for a wider token",
				key, listText(g.scope.Hosts), r.Host)
		}
	}
	if !g.scope.AllowsPlacement(&m.Placement) {
		return refuse(RuleScope, "key %s may place functions only within %s: name nothing else in placement.residency or placement.pin, or ask an operator for a wider token",
			key, listText(g.scope.Placements))
	}
	return nil
}

// allowsLive checks that the pointer's author may deploy a revision with this manifest. The author's scope must cover
// the manifest, regardless of who wrote the revision. keeps returns an error if the pointer changes more than the
// placement.
func (a *authority) allowsLive(pointer *entry, m *perigee.Manifest, keeps func() *RefusedError) *RefusedError {
	var err *RefusedError
	for _, g := range a.grantsOf(pointer.rec.Key) {
		if !g.inForce || !g.public.Equal(pointer.author) || !mayWrite(g.as, record.KindPointer) {
			continue
		}
		if g.as == operator {
			return nil
		}
		if err = g.coversManifest(pointer.rec.Key, m); err == nil && g.scope.PlacementOnly {
			err = keeps()
		}
		if err == nil {
			return nil
		}
	}
	return err
}

// placesOnly reports whether the entry's author is limited to placement changes.
func (a *authority) placesOnly(e *entry) bool {
	only := false
	for _, g := range a.grantsOf(e.rec.Key) {
		if !g.inForce || !g.public.Equal(e.author) {
			continue
		}
		if g.as == operator || !g.scope.PlacementOnly {
			return false
		}
		only = true
	}
	return only
}

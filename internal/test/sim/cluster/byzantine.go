package cluster

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Attack is a malicious message from a node with a valid certificate.
type Attack struct {
	Name         string
	Records      [][]byte
	NodeStatuses [][]byte
	// RecordsMayBeStored marks well-formed records from a known but unauthorized key. They may be stored but must have no
	// effect. All other records must not be stored.
	RecordsMayBeStored bool
}

// attackFixture holds the cluster, keys and valid records that the attacks use.
type attackFixture struct {
	now           time.Time
	cluster       perigee.ClusterID
	root, ca      *identity.Authority
	genesis       []byte
	hlc           record.HLC
	validRecords  [][]byte // the victim's records
	validStatuses [][]byte
	err           error
}

// key derives a deterministic key from a name.
func (s *attackFixture) key(name string) ed25519.PrivateKey {
	seed := make([]byte, ed25519.SeedSize)
	copy(seed, name)
	return ed25519.NewKeyFromSeed(seed)
}

func (s *attackFixture) publicKey(name string) ed25519.PublicKey {
	return s.key(name).Public().(ed25519.PublicKey)
}

func (s *attackFixture) recordError(err error) { s.err = errors.Join(s.err, err) }

// sign signs a record with the named key, using a timestamp one tick after the previous record's.
func (s *attackFixture) sign(who string, p record.Payload, parents ...perigee.Digest) []byte {
	s.hlc = s.hlc.Next(s.now)
	return s.signAt(who, s.hlc, p, parents...)
}

func (s *attackFixture) signAt(who string, at record.HLC, p record.Payload, parents ...perigee.Digest) []byte {
	_, b, err := record.Sign(s.key(who), s.cluster, 1, at, parents, p)
	s.recordError(err)
	return b
}

// tamperWith decodes a record, changes it, and encodes it with the old signature.
func (s *attackFixture) tamperWith(raw []byte, change func(*record.Record)) []byte {
	r, err := record.Decode(raw)
	s.recordError(err)
	change(r)
	b, err := record.Marshal(r)
	s.recordError(err)
	return b
}

func (s *attackFixture) issueCertChain(c perigee.NodeClaims, key string, at time.Time) [][]byte {
	chain, err := s.ca.IssueNode(s.cluster, c, s.publicKey(key), at)
	s.recordError(err)
	return chain
}

func (s *attackFixture) signStatus(id perigee.NodeID, key string, change func(*perigee.Row)) []byte {
	return s.signStatusWithChain(id, key, s.issueCertChain(perigee.NodeClaims{ID: id, Region: "fra"}, key, s.now), change)
}

func (s *attackFixture) signStatusWithChain(id perigee.NodeID, key string, chain [][]byte, change func(*perigee.Row)) []byte {
	r := perigee.Row{Node: id, Incarnation: 5, Seq: 2, Addr: netip.MustParseAddrPort("192.0.2.1:7443"), Version: "x"}
	if change != nil {
		change(&r)
	}
	b, err := record.SignRow(s.key(key), chain, r)
	s.recordError(err)
	return b
}

func (s *attackFixture) token(name string, kind record.TokenKind, signer perigee.NodeID, scope record.Scope) *record.Token {
	t := &record.Token{
		Kind:    kind,
		Public:  s.publicKey(name),
		Signer:  signer,
		Expires: s.now.Add(time.Hour).Unix(),
		Scope:   scope,
	}
	if kind == record.TokenNode {
		t.Region = "fra"
	}
	return t
}

func (s *attackFixture) redeem(token, who string, node, signer perigee.NodeID, roles ...perigee.Role) *record.Redeem {
	return &record.Redeem{
		Token:  record.KeyIDOf(s.publicKey(token)),
		Public: s.publicKey(who),
		Node:   node,
		Chain:  s.issueCertChain(perigee.NodeClaims{ID: signer, Region: "fra", Roles: roles}, string(signer), s.now),
		Proof:  ed25519.Sign(s.key(token), record.RedeemMessage(s.cluster, s.publicKey(who), node)),
	}
}

func manifest(name, host string) perigee.Manifest {
	m := perigee.Manifest{Name: name, Wasm: "main.wasm"}
	if host != "" {
		m.Routes = []perigee.Route{{Host: host}}
	}
	return m
}

func revision(m perigee.Manifest) *record.Revision {
	return &record.Revision{Manifest: m, Bundle: perigee.Digest{1}, Size: 5}
}

func newAttackFixture(now time.Time) (*attackFixture, error) {
	s := &attackFixture{now: now, cluster: "00112233445566aa", hlc: record.HLCAt(now.Add(-time.Minute))}
	var err error
	if s.root, err = identity.NewRoot(s.cluster, now.AddDate(-1, 0, 0)); err != nil {
		return nil, err
	}
	if s.ca, err = s.root.NewIntermediate(now.AddDate(0, -3, 0)); err != nil {
		return nil, err
	}
	s.genesis = s.signAt("operator", s.hlc, &record.Genesis{
		Cluster:  s.cluster,
		Domain:   "fn.example.com",
		Operator: s.publicKey("operator"),
		Root:     s.root.Cert().Raw,
		WebRoot:  []byte{1},
	})
	op := func(p record.Payload) { s.validRecords = append(s.validRecords, s.sign("operator", p)) }
	sg := func(p record.Payload) { s.validRecords = append(s.validRecords, s.sign("fra-1", p)) }
	for who, scope := range map[string]record.Scope{"dep": {Functions: []string{"hello*"}, Hosts: []string{"*.ok.com"}}, "gone": {}} {
		op(s.token("token of "+who, record.TokenDeploy, "fra-1", scope))
		sg(s.redeem("token of "+who, who, "", "fra-1", perigee.RoleSigner))
	}
	op(s.token("used", record.TokenNode, "fra-1", record.Scope{}))
	sg(s.redeem("used", "bound-1", "bound-1", "fra-1", perigee.RoleSigner))
	op(s.token("quiet", record.TokenNode, "fra-1", record.Scope{}))
	sg(s.redeem("quiet", "quiet-1", "quiet-1", "fra-1", perigee.RoleSigner))
	op(s.token("unused", record.TokenNode, "fra-1", record.Scope{}))
	old := s.token("old", record.TokenNode, "fra-1", record.Scope{})
	old.Expires = now.Add(-30 * time.Second).Unix()
	op(old)
	op(&record.Revoke{Key: record.KeyIDOf(s.publicKey("gone"))})
	op(&record.Revoke{Node: "revoked-1"})
	rev := s.sign("dep", revision(manifest("hello", "www.ok.com")))
	s.validRecords = append(s.validRecords, rev, s.sign("dep", &record.Pointer{Function: "hello", Revision: record.ID(rev)}))
	s.validStatuses = [][]byte{s.signStatus("syd-1", "syd-1", nil), s.signStatus("bound-1", "bound-1", nil)}
	return s, s.err
}

// attacks lists the malicious messages that evil-1, an admitted member of the cluster, can send.
func (s *attackFixture) attacks() []Attack {
	var list []Attack
	add := func(name string, records ...[]byte) { list = append(list, Attack{Name: name, Records: records}) }
	kept := func(name string, records ...[]byte) {
		list = append(list, Attack{Name: name, Records: records, RecordsMayBeStored: true})
	}
	liveRev := record.ID(s.validRecords[len(s.validRecords)-2])
	payloads := []struct {
		name string
		p    record.Payload
	}{
		{"token", s.token("new", record.TokenOperator, "evil-1", record.Scope{})},
		{"redemption", s.redeem("unused", "evil-2", "evil-2", "evil-1")},
		{"revocation of a node", &record.Revoke{Node: "syd-1"}},
		{"revocation of a key", &record.Revoke{Key: record.KeyIDOf(s.publicKey("dep"))}},
		{"region", &record.Region{Info: perigee.RegionInfo{Code: "zrh", Groups: []string{"eu"}}}},
		{"revision", revision(manifest("hello", "www.ok.com"))},
		{"pointer", &record.Pointer{Function: "hello", Revision: liveRev}},
		{"removal", &record.Pointer{Function: "hello"}},
		{"web certificate", &record.SharedTLSData{}},
		{"bucket primary assignment", &record.Primary{Function: "hello", Number: 1}},
	}
	for _, p := range payloads {
		add(p.name+" record signed by a node's key", s.sign("evil-1", p.p))
		add(p.name+" record that names the operator's key but is signed by a node", s.tamperWith(s.sign("evil-1", p.p), func(r *record.Record) { r.Key = record.KeyIDOf(s.publicKey("operator")) }))
		add(p.name+" record whose payload was changed after the operator signed it", s.tamperWith(s.sign("operator", p.p), func(r *record.Record) {
			r.Payload = slices.Clone(r.Payload)
			r.Payload[len(r.Payload)-1] ^= 1
		}))
		add(p.name+" record whose timestamp was changed after the operator signed it", s.tamperWith(s.sign("operator", p.p), func(r *record.Record) { r.HLC++ }))
	}
	rec := s.sign("operator", &record.Revoke{Node: "x-1"})
	add("a record with the wrong cluster epoch", s.tamperWith(rec, func(r *record.Record) { r.Epoch = 2 }))
	add("a record from another cluster", func() []byte {
		_, b, err := record.Sign(s.key("operator"), "ffffffffffffffff", 1, s.hlc, nil, &record.Revoke{Node: "x-1"})
		s.recordError(err)
		return b
	}())
	add("a second genesis record for the cluster", s.signAt("evil-1", s.hlc, &record.Genesis{
		Cluster:  s.cluster,
		Operator: s.publicKey("evil-1"),
		Root:     s.root.Cert().Raw,
		WebRoot:  []byte{1},
	}))
	add("a record whose signature is all zeros", s.tamperWith(rec, func(r *record.Record) { r.Signature = make([]byte, ed25519.SignatureSize) }))
	add("a record of an unknown kind", s.tamperWith(rec, func(r *record.Record) { r.Kind = "king" }))
	add("a record with an unsupported format version", s.tamperWith(rec, func(r *record.Record) { r.Version++ }))
	add("a truncated record", rec[:len(rec)-1])
	add("a record followed by trailing bytes", append(slices.Clone(rec), 0))
	add("a record over the size limit", bytes.Repeat([]byte{0x89}, record.MaxSize+1))
	add("a record of CBOR arrays nested ten thousand levels deep", bytes.Repeat([]byte{0x81}, 10_000))
	add("a CBOR array whose header claims four billion elements", []byte{0x9a, 0xff, 0xff, 0xff, 0xff})
	add("an empty record", []byte{})
	add("a record that lists too many earlier records as its parents", s.tamperWith(rec, func(r *record.Record) { r.Parents = make([]perigee.Digest, 10_000) }))
	add("a deploy that lists too many earlier deploys as replaced", s.sign("dep", &record.Pointer{Function: "hello", Past: make([]perigee.Digest, record.MaxPast+1)}))
	kept("a deploy outside the key's scope that claims to replace another function's live revision", s.sign("dep", &record.Pointer{Function: "other", Past: []perigee.Digest{record.ID(s.validRecords[len(s.validRecords)-1])}}))
	future := record.HLCAt(s.now.AddDate(10, 0, 0))
	add("a deploy dated ten years in the future", s.signAt("dep", future, &record.Pointer{Function: "hello", Revision: liveRev}))
	add("a node revocation dated ten years in the future", s.signAt("operator", future, &record.Revoke{Node: "syd-1"}))
	add("a deploy with the maximum timestamp", s.signAt("dep", 1<<63-1, &record.Pointer{Function: "hello"}))
	add("a join token redeemed by a signer that it was not created for", s.sign("evil-1", s.redeem("unused", "evil-2", "evil-2", "evil-1", perigee.RoleSigner)))
	add("a join token redeemed for a different key than its holder signed", func() []byte {
		r := s.redeem("unused", "bound-2", "bound-2", "fra-1", perigee.RoleSigner)
		r.Public = s.publicKey("evil-1")
		return s.sign("fra-1", r)
	}())
	add("a join token redeemed with another signer's certificate", s.sign("evil-1", s.redeem("unused", "evil-2", "evil-2", "fra-1", perigee.RoleSigner)))
	kept("a join token redeemed a second time", s.sign("fra-1", s.redeem("used", "evil-1", "evil-2", "fra-1", perigee.RoleSigner)))
	kept("a join token redeemed after it expired", s.sign("fra-1", s.redeem("old", "evil-1", "evil-2", "fra-1", perigee.RoleSigner)))
	kept("a join token redeemed for a node name that is bound to another key", s.sign("fra-1", s.redeem("unused", "evil-1", "bound-1", "fra-1", perigee.RoleSigner)))
	kept("a deploy signed by a revoked key", s.sign("gone", &record.Pointer{Function: "hello"}))
	kept("a backdated revision from a revoked key", s.signAt("gone", record.HLCAt(s.now.Add(-30*time.Second)), revision(manifest("zzz", ""))))
	kept("a revision of a function outside the deploy key's scope", s.sign("dep", revision(manifest("other", ""))))
	kept("a revision with a host outside the deploy key's scope", s.sign("dep", revision(manifest("hello", "www.other.com"))))
	kept("the removal of a function outside the deploy key's scope", s.sign("dep", &record.Pointer{Function: "other"}))
	kept("a deploy that makes a nonexistent revision live", s.sign("dep", &record.Pointer{Function: "hello", Revision: perigee.Digest{9}}))
	add("a token signed by a deploy key", s.sign("dep", s.token("new", record.TokenOperator, "fra-1", record.Scope{})))
	add("a region definition signed by a deploy key", s.sign("dep", &record.Region{Info: perigee.RegionInfo{Code: "zrh"}}))
	add("a revocation signed by a deploy key", s.sign("dep", &record.Revoke{Node: "syd-1"}))
	add("replays of all the victim's records", s.validRecords...)
	return append(list, s.statusAttacks()...)
}

func (s *attackFixture) statusAttacks() (list []Attack) {
	add := func(name string, rows ...[]byte) {
		list = append(list, Attack{Name: name, NodeStatuses: rows})
	}
	evil := perigee.NodeClaims{ID: "evil-1", Region: "fra"}
	own := s.issueCertChain(evil, "evil-1", s.now)
	signed, _, err := record.DecodeRow(s.validStatuses[0])
	s.recordError(err)
	later := func(r *perigee.Row) { r.Incarnation = 1 << 60 }
	tampered := func(change func(*record.SignedRow)) []byte {
		c := signed
		c.Row, c.Signature = slices.Clone(c.Row), slices.Clone(c.Signature)
		change(&c)
		b, err := record.Marshal(c)
		s.recordError(err)
		return b
	}
	body := func(change func(*perigee.Row)) []byte {
		_, row, _ := record.DecodeRow(s.validStatuses[0])
		change(&row)
		b, err := record.Marshal(row)
		s.recordError(err)
		return b
	}
	other, err := nodeStatusFromOtherCluster()
	s.recordError(err)
	add("a node status with another node's name and the sender's certificate", s.signStatusWithChain("syd-1", "evil-1", own, later))
	add("a node status with another node's name and certificate", s.signStatusWithChain("syd-1", "evil-1", signed.Chain, later))
	add("a node status with the name of an unknown node", s.signStatusWithChain("new-1", "evil-1", own, later))
	add("a node status whose name is bound to another key", s.signStatus("bound-1", "evil-1", later))
	add("a node status whose name is bound to the key of a node that has never sent a status", s.signStatus("quiet-1", "evil-1", later))
	add("a node status that uses the receiving node's own name", s.signStatus("victim-1", "evil-1", later))
	add("a node status with a certificate for another node's name and the sender's key", s.signStatus("syd-1", "evil-1", later))
	add("the status of a revoked node", s.signStatus("revoked-1", "revoked-1", later))
	add("a node status with an expired certificate", s.signStatusWithChain("evil-1", "evil-1", s.issueCertChain(evil, "evil-1", s.now.AddDate(0, -2, 0)), later))
	add("a node status with a certificate of another cluster", other)
	add("a node status without a certificate", s.signStatusWithChain("evil-1", "evil-1", nil, later))
	add("another node's status with a higher incarnation", tampered(func(r *record.SignedRow) { r.Row = body(later) }))
	add("another node's status with a changed address", tampered(func(r *record.SignedRow) {
		r.Row = body(func(r *perigee.Row) { r.Seq++; r.Addr = netip.MustParseAddrPort("203.0.113.66:1") })
	}))
	add("another node's status marked as draining", tampered(func(r *record.SignedRow) { r.Row = body(func(r *perigee.Row) { r.Seq++; r.Draining = true }) }))
	add("a forged leave message for another node", tampered(func(r *record.SignedRow) { r.Row = body(func(r *perigee.Row) { r.Seq = 1<<64 - 1 }) }))
	add("another node's status with a corrupted signature", tampered(func(r *record.SignedRow) { r.Row = body(func(r *perigee.Row) { r.Seq++ }); r.Signature[0] ^= 1 }))
	add("an outdated status of another node", s.signStatus("syd-1", "syd-1", func(r *perigee.Row) { r.Seq = 1 }))
	add("a replay of another node's status", s.validStatuses[0])
	add("a node status without an address", s.signStatusWithChain("evil-1", "evil-1", own, func(r *perigee.Row) { r.Addr = netip.AddrPort{} }))
	add("a node status whose version string is too long", s.signStatusWithChain("evil-1", "evil-1", own, func(r *perigee.Row) { r.Version = strings.Repeat("x", 1000) }))
	add("a node status that reports an invalid state for a revision", s.signStatusWithChain("evil-1", "evil-1", own, func(r *perigee.Row) { r.Revisions = map[perigee.RevisionID]perigee.Warmth{"a": 200} }))
	add("a node status over the size limit", bytes.Repeat([]byte{0xa1}, record.MaxRow+1))
	add("a node status that cannot be decoded", []byte("garbage"))
	return list
}

// nodeStatusFromOtherCluster returns a node status from another cluster.
func nodeStatusFromOtherCluster() ([]byte, error) {
	s := &attackFixture{now: time.Now(), cluster: "ffffffffffffffff"}
	var err error
	if s.root, err = identity.NewRoot(s.cluster, s.now); err != nil {
		return nil, err
	}
	if s.ca, err = s.root.NewIntermediate(s.now); err != nil {
		return nil, err
	}
	b := s.signStatus("evil-1", "evil-1", nil)
	return b, s.err
}

// newVictim creates a node with the valid records and full verification enabled.
func (s *attackFixture) newVictim() (*gossip.Core, error) {
	core, err := gossip.NewCore(gossip.CoreConfig{
		Self:          "victim-1",
		Region:        "fra",
		Cluster:       s.cluster,
		Root:          s.root.Cert(),
		Genesis:       s.genesis,
		Max:           maxStateBytes,
		CheckManifest: func(*perigee.Manifest) error { return nil },
		Chance:        rand.New(rand.NewPCG(1, 1)),
	})
	if err != nil {
		return nil, err
	}
	if opaque, err := core.Load(s.now, nil, s.validRecords); err != nil || len(opaque) > 0 {
		return nil, fmt.Errorf("load the victim's records: %d valid records have no effect: %w", len(opaque), errors.Join(err, errors.ErrUnsupported))
	}
	deliver(core, s.now, "syd-1", nil, s.validStatuses)
	return core, nil
}

// deliver delivers records and node statuses from a peer, and completes the resulting disk writes.
func deliver(core *gossip.Core, now time.Time, from perigee.NodeID, records, rows [][]byte) {
	completeDiskWrites(core, now, core.Step(now, gossip.Asked{
		From:    from,
		Number:  1,
		Message: gossip.NewPush(records, rows, gossip.ReachAll),
	}))
}

func completeDiskWrites(core *gossip.Core, now time.Time, out gossip.Effects) {
	for _, b := range out.Store {
		completeDiskWrites(core, now, core.Step(now, gossip.Stored{Number: b.Number}))
	}
}

// serializeState serializes all node state that an attack could change.
func serializeState(core *gossip.Core) (string, error) {
	d := core.Desired()
	b, err := json.Marshal(struct {
		Functions map[string]*perigee.Function
		Regions   []perigee.RegionInfo
		Revoked   map[perigee.NodeID]bool
		Web       int
		Rows      map[perigee.NodeID]perigee.Row
		Rights    []gossip.User
	}{d.Functions, d.Regions.All(), d.Revoked, len(d.Web), core.Rows(), core.Rights()})
	return string(b), err
}

// Byzantine runs each attack against a new node and returns the names of all attacks and of the successful
// ones. It also checks again after 15 simulated minutes, because future-dated records take effect later.
func Byzantine(now time.Time) (tried, accepted []string, err error) {
	s, err := newAttackFixture(now)
	if err != nil {
		return nil, nil, fmt.Errorf("set up the cluster: %w", err)
	}
	attacks := s.attacks()
	if s.err != nil {
		return nil, nil, fmt.Errorf("build the attack messages: %w", s.err)
	}
	for _, a := range attacks {
		core, err := s.newVictim()
		if err != nil {
			return nil, nil, err
		}
		before, err := serializeState(core)
		if err != nil {
			return nil, nil, err
		}
		held := map[perigee.Digest]bool{}
		for _, raw := range a.Records {
			held[record.ID(raw)] = core.Holds(record.ID(raw))
		}
		completeDiskWrites(core, now, core.Step(now, gossip.Start{}))
		deliver(core, now, "evil-1", a.Records, a.NodeStatuses)
		for t := now; t.Before(now.Add(15 * time.Minute)); t = t.Add(10 * time.Second) {
			completeDiskWrites(core, t, core.Step(t, gossip.Tick{}))
		}
		after, err := serializeState(core)
		if err != nil {
			return nil, nil, err
		}
		fell := after != before
		for _, raw := range a.Records {
			fell = fell || (!a.RecordsMayBeStored && core.Holds(record.ID(raw)) != held[record.ID(raw)])
		}
		tried = append(tried, a.Name)
		if fell {
			accepted = append(accepted, a.Name)
		}
	}
	return tried, accepted, nil
}

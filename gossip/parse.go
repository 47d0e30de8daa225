package gossip

import (
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/internal/record"
)

// Limits on payload fields, in addition to the limit on record size.
const (
	maxListed = 64  // maximum number of roles, labels, scope patterns, groups or chain certificates
	maxText   = 256 // maximum length of a name, pattern or label in bytes

	rolloutAll = "all"
)

// parser decodes records into entries. Its checks depend only on the record, so they give the same result on every node
// at any time. It is safe for concurrent use.
type parser struct {
	cluster perigee.ClusterID
	epochs  []epoch                       // oldest first
	check   func(*perigee.Manifest) error // validates a manifest
	signers signerCache
}

// epoch is the time between two restores of the cluster.
type epoch struct {
	record.Epoch
	root *x509.Certificate // root CA for the epoch's nodes
}

// newParser returns the parser of the cluster that a genesis record describes.
func newParser(genesis []byte, check func(*perigee.Manifest) error) (*parser, error) {
	epochs, err := record.OpenGenesis(genesis)
	if err != nil {
		return nil, err
	}
	p := &parser{cluster: epochs[0].Genesis.Cluster, check: check}
	for _, e := range epochs {
		if d := e.Genesis.Domain; d != "" {
			if err := perigee.CheckHost(d); err != nil {
				return nil, fmt.Errorf("genesis record: domain: %w", err)
			}
		}
		root, err := x509.ParseCertificate(e.Genesis.Root)
		if err != nil {
			return nil, fmt.Errorf("genesis record: root certificate: %w", err)
		}
		p.epochs = append(p.epochs, epoch{e, root})
	}
	return p, nil
}

// currentEpoch returns the cluster's latest epoch.
func (p *parser) currentEpoch() epoch { return p.epochs[len(p.epochs)-1] }

// genesisEntries returns the genesis record of each epoch.
func (p *parser) genesisEntries() (entries []*entry, err error) {
	for _, ep := range p.epochs {
		e, err := p.parse(ep.Raw)
		if err != nil {
			return nil, fmt.Errorf("genesis record: %w", err)
		}
		e.author = ep.Genesis.Operator // OpenGenesis verified it
		entries = append(entries, e)
	}
	return entries, nil
}

// parse decodes a record and checks that it is well formed; authority verifies the signature. A panic during validation
// becomes a rejection, so that a bad record cannot crash every node it reaches.
func (p *parser) parse(raw []byte) (*entry, error) { return p.read(raw, false) }

// read is like parse, but uses the fast decoder if the record comes from this node's authenticated snapshot (sealed).
func (p *parser) read(raw []byte, sealed bool) (e *entry, err error) {
	id := record.ID(raw)
	defer func() {
		if r := recover(); r != nil {
			e, err = nil, refuse(RuleShape, "panic while processing the record: %v", r).withRecord(id)
		}
	}()
	decode := record.Decode
	if sealed {
		decode = record.DecodeTrusted
	}
	rec, err := decode(raw)
	if err != nil {
		return nil, refuse(RuleShape, "invalid or unsupported record format").withCause(err).withRecord(id)
	}
	e = &entry{id: id, raw: raw, rec: rec, sealed: sealed}
	if err := p.fill(e); err != nil {
		return nil, err.withRecord(id)
	}
	return e, nil
}

func (p *parser) fill(e *entry) *RefusedError {
	rec := e.rec
	if rec.Cluster != p.cluster {
		return refuse(RuleShape, "the record belongs to cluster %.40q, this is %s", rec.Cluster, p.cluster)
	}
	if err := p.checkEpoch(rec); err != nil {
		return err
	}
	open := rec.Open
	if e.sealed {
		open = rec.OpenTrusted
	}
	body, err := open()
	if err != nil {
		return refuse(RuleShape, "the record's payload can't be read").withCause(err)
	}
	e.body = body
	if rec.Kind != record.KindPointer && len(rec.Parents) > 0 {
		return refuse(RuleShape, "a %s record has %d parents; only pointers have parents", rec.Kind, len(rec.Parents))
	}
	switch b := body.(type) {
	case *record.Genesis:
		if e.id != p.epochs[rec.Epoch-1].ID {
			return refuse(RuleRight, "the cluster already has a different genesis record")
		}
	case *record.Token:
		e.subject, err = record.KeyIDOf(b.Public), validateToken(b)
	case *record.Redeem:
		err = p.fillRedeem(e, b)
	case *record.Revoke:
		err = validateRevoke(b)
	case *record.Region:
		err = validateRegion(b)
	case *record.Revision:
		err = p.fillRevision(e, b)
	case *record.Pointer:
		err = p.fillPointer(e, b)
	case *record.Web:
		err = p.fillWeb(e, b)
	case *record.Secret:
		err = validateSecret(b)
	case *record.Purge:
		err = validatePurge(b)
	case *record.Home:
		err = p.fillHome(e, b)
	}
	if err != nil {
		return refuse(RuleShape, "invalid %s record", rec.Kind).withCause(err)
	}
	return nil
}

// checkEpoch accepts records of an earlier epoch only up to the time of the restored backup. It rejects that epoch's
// secrets and TLS records, which no current node can decrypt, and its Home records, which refer to former nodes.
func (p *parser) checkEpoch(rec *record.Record) *RefusedError {
	if rec.Epoch < 1 || int(rec.Epoch) > len(p.epochs) {
		return refuse(RuleShape, "the record belongs to epoch %d, the cluster is in epoch %d", rec.Epoch, len(p.epochs))
	}
	if end := p.epochs[rec.Epoch-1].End; rec.HLC > end {
		return refuse(RuleEpoch, "the record belongs to epoch %d and stamped %s, later than the backup of %s from which the cluster was restored",
			rec.Epoch, timeText(rec.HLC.Time()), timeText(end.Time()))
	}
	if of := rec.Kind == record.KindSecret || rec.Kind == record.KindWeb || rec.Kind == record.KindHome; of && int(rec.Epoch) < len(p.epochs) {
		return refuse(RuleEpoch, "the record refers to nodes of epoch %d, which ceased to be members when the cluster was restored", rec.Epoch)
	}
	return nil
}

func validateToken(t *record.Token) error {
	switch t.Kind {
	case record.TokenNode:
		if err := perigee.CheckLabel(string(t.Region)); err != nil {
			return fmt.Errorf("region of the new node: %w", err)
		}
	case record.TokenDeploy, record.TokenOperator:
	default:
		return fmt.Errorf("token kind %.40q: want node, deploy or operator", t.Kind)
	}
	if len(t.Public) != ed25519.PublicKeySize {
		return fmt.Errorf("token key of %d bytes, want %d", len(t.Public), ed25519.PublicKeySize)
	}
	if t.Expires <= 0 {
		return fmt.Errorf("invalid expiry time %d: expected a positive Unix timestamp", t.Expires)
	}
	if err := perigee.CheckLabel(string(t.Signer)); err != nil {
		return fmt.Errorf("signer: %w", err)
	}
	if n := max(len(t.Labels), len(t.Roles), len(t.Scope.Functions), len(t.Scope.Hosts), len(t.Scope.Placements)); n > maxListed {
		return fmt.Errorf("a list of %d entries, the limit is %d", n, maxListed)
	}
	for _, pattern := range slices.Concat(t.Scope.Functions, t.Scope.Hosts, t.Scope.Placements) {
		if _, err := path.Match(pattern, ""); err != nil || len(pattern) > maxText {
			return fmt.Errorf("scope pattern %.80q is malformed", pattern)
		}
	}
	return nil
}

func (p *parser) fillRedeem(e *entry, r *record.Redeem) error {
	if len(r.Public) != ed25519.PublicKeySize || len(r.Proof) != ed25519.SignatureSize || len(r.Chain) > maxListed {
		return fmt.Errorf("invalid key size (%d bytes), proof size (%d bytes) or chain length (%d certificates)", len(r.Public), len(r.Proof), len(r.Chain))
	}
	if r.Node != "" {
		if err := perigee.CheckLabel(string(r.Node)); err != nil {
			return fmt.Errorf("node: %w", err)
		}
	}
	e.subject = record.KeyIDOf(r.Public)
	return p.fillSigner(e, &r.Chain)
}

// fillSigner verifies the certificate chain and stores the signing node in e. Records with equal chains share one copy.
func (p *parser) fillSigner(e *entry, chain *[][]byte) error {
	signed, err := p.signers.verify(p.epochs[e.rec.Epoch-1].root, p.cluster, *chain, e.rec.HLC.Time())
	if err != nil {
		return err
	}
	e.signer, e.signerKey, *chain = signed.claims, signed.key, signed.chain
	return nil
}

func (p *parser) fillWeb(e *entry, w *record.Web) error {
	host := w.Name
	switch w.Item {
	case perigee.WebCertificate, perigee.WebOrders:
		if err := perigee.CheckHost(strings.TrimPrefix(host, "*.")); err != nil {
			return err
		}
	case perigee.WebAccount:
		if len(w.Name) > maxText {
			return fmt.Errorf("CA name is too long (%d bytes)", len(w.Name))
		}
	case perigee.WebTickets:
		if host != perigee.AllHosts {
			if err := perigee.CheckHost(host); err != nil {
				return err
			}
		}
	default:
		return fmt.Errorf("item %.40q: want certificate, orders, account or tickets", w.Item)
	}
	if w.Expires < 0 || len(w.Chain) > maxListed {
		return fmt.Errorf("invalid expiry time (%d) or chain length (%d certificates)", w.Expires, len(w.Chain))
	}
	if _, err := identity.ParseEnvelope(w.Sealed); err != nil {
		return err
	}
	return p.fillSigner(e, &w.Chain)
}

func (p *parser) fillHome(e *entry, h *record.Home) error {
	if err := perigee.CheckLabel(h.Function); err != nil {
		return err
	}
	if h.Standby != "" {
		if err := perigee.CheckLabel(string(h.Standby)); err != nil {
			return fmt.Errorf("standby: %w", err)
		}
	}
	if h.Number == 0 || len(h.Chain) > maxListed {
		return fmt.Errorf("invalid generation number (%d) or chain length (%d certificates)", h.Number, len(h.Chain))
	}
	return p.fillSigner(e, &h.Chain)
}

func validateRevoke(r *record.Revoke) error {
	if (r.Node == "") == (r.Key == "") {
		return fmt.Errorf("node %.80q and key %.80q: exactly one must be set", r.Node, r.Key)
	}
	if len(r.Key) > maxText {
		return fmt.Errorf("key ID is too long (%d bytes)", len(r.Key))
	}
	if r.Node != "" {
		return perigee.CheckLabel(string(r.Node))
	}
	return nil
}

func validateRegion(r *record.Region) error {
	info := r.Info
	if err := perigee.CheckLabel(string(info.Code)); err != nil {
		return err
	}
	for _, g := range info.Groups {
		if err := perigee.CheckLabel(g); err != nil {
			return fmt.Errorf("group: %w", err)
		}
	}
	if len(info.Groups) > maxListed || len(info.City) > maxText || len(info.Country) > maxText {
		return fmt.Errorf("region %s: the group list, city or country is too long", info.Code)
	}
	// A comparison with NaN is false, so that NaN is refused too.
	if !(math.Abs(info.Point.Lat) <= 90 && math.Abs(info.Point.Lon) <= 180) {
		return fmt.Errorf("region %s is at latitude %v, longitude %v, which is nowhere on earth", info.Code, info.Point.Lat, info.Point.Lon)
	}
	return nil
}

func (p *parser) fillRevision(e *entry, r *record.Revision) error {
	if err := perigee.CheckLabel(r.Manifest.Name); err != nil {
		return err
	}
	if r.Size < 0 || r.Bundle.IsZero() {
		return fmt.Errorf("invalid bundle digest (%s) or size (%d bytes)", r.Bundle, r.Size)
	}
	e.broken = p.check(&r.Manifest)
	e.revision = &perigee.Revision{
		ID: record.RevisionID(e.id), Manifest: r.Manifest, Bundle: r.Bundle, Size: r.Size,
		Author: e.rec.Key, Created: e.rec.HLC.Time().UTC(),
	}
	return nil
}

// fillPointer validates a pointer. It checks a placement override by wrapping it in a minimal manifest.
func (p *parser) fillPointer(e *entry, ptr *record.Pointer) error {
	if err := perigee.CheckLabel(ptr.Function); err != nil {
		return err
	}
	if ptr.Rollout != "" && ptr.Rollout != rolloutAll {
		return fmt.Errorf("rollout %.40q: want %q or none", ptr.Rollout, rolloutAll)
	}
	if len(ptr.Past) > record.MaxPast {
		return fmt.Errorf("%d ancestor pointers, the limit is %d", len(ptr.Past), record.MaxPast)
	}
	if ptr.Placement == nil {
		return nil
	}
	if ptr.Revision.IsZero() {
		return fmt.Errorf("a removal cannot have a placement")
	}
	e.broken = p.check(&perigee.Manifest{
		Name: ptr.Function, Wasm: "unused.wasm", Placement: *ptr.Placement,
		Limits: perigee.Limits{Memory: perigee.DefaultMemory, Timeout: perigee.DefaultTimeout},
	})
	return nil
}

func validatePurge(p *record.Purge) error {
	if p.Function != "" {
		if err := perigee.CheckLabel(p.Function); err != nil {
			return err
		}
	}
	if p.Host != "" {
		if err := perigee.CheckHost(p.Host); err != nil {
			return err
		}
	}
	if len(p.Tag) > maxText {
		return fmt.Errorf("a tag of %d bytes: the limit is %d", len(p.Tag), maxText)
	}
	return nil
}

func validateSecret(s *record.Secret) error {
	if err := perigee.CheckLabel(s.Function); err != nil {
		return err
	}
	if err := perigee.CheckEnvName(s.Name); err != nil {
		return err
	}
	if len(s.Sealed) == 0 {
		return nil
	}
	_, err := identity.ParseEnvelope(s.Sealed)
	return err
}

package gossip

import (
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// Records returns a consistent snapshot of all records, with authorization records first. The caller must not modify
// them.
func (g *Gossip) Records() [][]byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.core.verifiedRecords()
}

// StoredRecords is Gossip.Records for the directory and the key of a stopped node.
func StoredRecords(genesis []byte, fsys vfs.FS, dir string, key ed25519.PrivateKey, check func(*perigee.Manifest) error) ([][]byte, error) {
	_, stored, err := openLog(fsys, dir, snapshotMACKey(key), nil)
	if err != nil {
		return nil, err
	}
	core, err := coreOfEpoch(genesis, check)
	if err != nil {
		return nil, err
	}
	if _, err := core.load(time.Now(), stored.archivedLogins, stored.verifiedRecords, stored.unverifiedRecords); err != nil {
		return nil, err
	}
	return core.verifiedRecords(), nil
}

// StoreRecords verifies the first records of a new cluster and writes them to dir. dir and key must belong to a node that
// has never run.
func StoreRecords(genesis []byte, records [][]byte, fsys vfs.FS, dir string, key ed25519.PrivateKey, check func(*perigee.Manifest) error) error {
	p, err := OpenPast(genesis, records, check)
	if err != nil {
		return err
	}
	l, _, err := openLog(fsys, dir, snapshotMACKey(key), func() (verified, others [][]byte) { return p.core.verifiedRecords(), nil })
	if err != nil {
		return err
	}
	return l.compact(nil)
}

// BackupMetadata is the cluster metadata loaded from a backup. It is not safe for concurrent use.
type BackupMetadata struct {
	core            *Core
	checkManifest   func(*perigee.Manifest) error
	records         [][]byte
	latestTimestamp record.HLC
}

// OpenPast verifies the records of a backup, as returned by Records, against the genesis record of their epoch. It
// returns an error naming any record that a node would not have stored. check is the same as Config.CheckManifest.
func OpenPast(genesis []byte, records [][]byte, check func(*perigee.Manifest) error) (*BackupMetadata, error) {
	core, _, err := coreFromRecords(genesis, records, check)
	if err != nil {
		return nil, err
	}
	p := &BackupMetadata{core: core, checkManifest: check, records: records}
	for _, raw := range records {
		if !core.Holds(record.ID(raw)) {
			return nil, fmt.Errorf("record %s is not valid for this cluster: it was forged, or written by a later release", record.ID(raw))
		}
	}
	for _, e := range core.records.byID {
		if e.rec.Kind == record.KindGenesis || durationAhead(e.rec.HLC, time.Now()) <= maxReplicatedClockSkew {
			p.latestTimestamp = max(p.latestTimestamp, e.rec.HLC)
		}
	}
	core.expirePreviews(time.Now())
	return p, nil
}

// coreFromRecords returns a Core loaded with records, and the records that it could not use.
func coreFromRecords(genesis []byte, records [][]byte, check func(*perigee.Manifest) error) (c *Core, opaque [][]byte, err error) {
	c, err = coreOfEpoch(genesis, check)
	if err != nil {
		return nil, nil, err
	}
	opaque, err = c.Load(time.Now(), nil, records)
	return c, opaque, err
}

// coreOfEpoch returns a Core that has yet to be loaded.
func coreOfEpoch(genesis []byte, check func(*perigee.Manifest) error) (*Core, error) {
	epochs, err := record.OpenGenesis(genesis)
	if err != nil {
		return nil, err
	}
	g := epochs[len(epochs)-1].Genesis
	root, err := x509.ParseCertificate(g.Root)
	if err != nil {
		return nil, fmt.Errorf("genesis record: root certificate: %w", err)
	}
	return NewCore(CoreConfig{
		Cluster:       g.Cluster,
		Root:          root,
		Genesis:       genesis,
		CheckManifest: check,
		Max:           DefaultMaxState,
		Chance:        newRand(),
	})
}

// Desired returns the desired state at the time of the backup.
func (p *BackupMetadata) Desired() *perigee.Desired { return p.core.state.desired }

// Person returns a user key's permissions at the time of the backup.
func (p *BackupMetadata) Person(id perigee.KeyID) (User, bool) {
	return p.core.state.auth.userPermissions(id)
}

// Until returns the timestamp of the newest record that a restore keeps. Records more than a week in the future are
// excluded, because other nodes would not accept them.
func (p *BackupMetadata) Until() record.HLC { return p.latestTimestamp }

// Redeploy makes a revision of a function live in the new epoch started by genesis. It keeps the function's current
// placement if override is nil. It takes effect in Continue. Two calls for one function conflict.
func (p *BackupMetadata) Redeploy(genesis []byte, operator ed25519.PrivateKey, function string, to perigee.RevisionID, rollout string, override *perigee.Policy) error {
	first, err := record.Decode(genesis)
	if err != nil {
		return err
	}
	fn, l := p.Desired().Functions[function], p.core.state.functions[function]
	if fn == nil || l == nil || l.digestByRevisionID[to].IsZero() {
		return fmt.Errorf("the backup has no revision %s of %s", to, function)
	}
	ptr := &record.Pointer{
		Function:  function,
		Revision:  l.digestByRevisionID[to],
		Rollout:   rollout,
		Placement: override,
		Past:      p.core.Past(function),
	}
	if override == nil && !reflect.DeepEqual(fn.Policy(), &l.revisions[ptr.Revision].revision.Manifest.Placement) {
		ptr.Placement = fn.Policy()
	}
	_, raw, err := record.Sign(operator, first.Cluster, first.Epoch, first.HLC+1, p.core.Heads(function), ptr)
	if err != nil {
		return err
	}
	p.records = append(p.records, raw)
	return nil
}

// Revoked reports whether a key or a token had been revoked at the time of the backup.
func (p *BackupMetadata) Revoked(id perigee.KeyID) bool {
	_, revoked := p.core.state.auth.keyRevokedAt[id]
	return revoked
}

// KeepRevocations revokes the users' keys that are valid in this backup and revoked in a later one, except for the operator's
// own. It signs the revocations again for the new epoch started by genesis. They take effect in Continue.
func (p *BackupMetadata) KeepRevocations(genesis []byte, operator ed25519.PrivateKey, later []*BackupMetadata) (revoked []perigee.KeyID, err error) {
	first, err := record.Decode(genesis)
	if err != nil {
		return nil, err
	}
	for _, other := range later {
		for id := range other.core.state.auth.keyRevokedAt {
			if _, valid := p.Person(id); valid && id != first.Key {
				revoked = append(revoked, id)
			}
		}
	}
	slices.Sort(revoked)
	revoked = slices.Compact(revoked)
	for _, id := range revoked {
		_, raw, err := record.Sign(operator, first.Cluster, first.Epoch, first.HLC+1, nil, &record.Revoke{Key: id})
		if err != nil {
			return nil, err
		}
		p.records = append(p.records, raw)
	}
	return revoked, nil
}

// Add signs a record for the new epoch started by genesis. payload gets its timestamp. The record takes effect in Continue.
func (p *BackupMetadata) Add(genesis []byte, author ed25519.PrivateKey, payload func(record.HLC) (record.Payload, error)) error {
	first, err := record.Decode(genesis)
	if err != nil {
		return err
	}
	body, err := payload(first.HLC + 1)
	if err != nil {
		return err
	}
	_, raw, err := record.Sign(author, first.Cluster, first.Epoch, first.HLC+1, nil, body)
	if err == nil {
		p.records = append(p.records, raw)
	}
	return err
}

// Continue writes the records that remain valid in the new epoch started by genesis to dir, and returns the resulting
// desired state. dir and key must belong to a node that has never run.
func (p *BackupMetadata) Continue(genesis []byte, fsys vfs.FS, dir string, key ed25519.PrivateKey) (*perigee.Desired, error) {
	core, _, err := coreFromRecords(genesis, p.records, p.checkManifest)
	if err != nil {
		return nil, err
	}
	if last := core.parser.currentEpoch().Genesis; last.PreviousGenesis == nil || last.Until != p.latestTimestamp {
		return nil, errors.New("the new genesis record does not continue from the end of this backup")
	}
	core.expirePreviews(time.Now())
	l, _, err := openLog(fsys, dir, snapshotMACKey(key), func() (verified, others [][]byte) { return core.verifiedRecords(), nil })
	if err != nil {
		return nil, err
	}
	return core.state.desired, l.compact(nil)
}

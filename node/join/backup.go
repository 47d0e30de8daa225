package join

import (
	"bufio"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Backup describes the contents of a verified backup.
type Backup struct {
	Cluster   perigee.ClusterID `json:"cluster"`
	Epoch     uint32            `json:"epoch"` // the cluster's epoch at the time of the backup
	Node      perigee.NodeID    `json:"node"`  // the node that wrote it
	Made      time.Time         `json:"made"`
	Records   int               `json:"records"`
	Functions int               `json:"functions"`
	Bundles   int               `json:"bundles"`
	Bytes     int64             `json:"bytes"` // bytes of the bundles
	// Missing lists the live functions whose bundle is not in the backup, because the node may not store it or could
	// not get it.
	Missing []string `json:"missing"`
	// Stateless lists the functions whose buckets are not in the backup, because the node may not store them or could
	// not get them. Like Unreached, Stale and Stranded, it can also name cells, such as chat@3.
	Stateless []string `json:"stateless,omitempty"`
	// Unreached lists the functions whose state is not in the backup although the node may store it.
	Unreached []string `json:"unreached,omitempty"`
	// Unfetched lists the functions whose live bundle or engine is not in the backup although the node may store it.
	Unfetched []string `json:"unfetched,omitempty"`
	// External lists the blob stores whose manifests name an S3 service, as FUNCTION/STORE. No backup has objects that are in S3.
	External []string `json:"external,omitempty"`
	// Services lists the names that the nodes need in s3_services. A backup file knows only those in manifests.
	Services []string `json:"s3_services,omitempty"`
	// Stale lists the state that was read from the node's own replica during an outage, and may lack the last writes.
	Stale []backupfile.StaleState `json:"stale,omitempty"`
	// Fallbacks lists the failed rollouts. A restore rolls each function back to the revision that was serving.
	Fallbacks []backupfile.Fallback `json:"fallbacks,omitempty"`
	// Stranded lists the functions whose state a continuous backup has only from before their hard rules excluded it.
	Stranded []string `json:"stranded,omitempty"`
	// Disabled is the time at which a continuous backup was switched off, or zero if it was on.
	Disabled time.Time `json:"disabled,omitzero"`
	// WithSecrets is set if the backup is meant to have secret values and imported certificates. Files from before
	// release 0.11 have none.
	WithSecrets bool `json:"with_secrets,omitempty"`

	genesis            []byte
	addresses          backupfile.Addresses // nil in a backup from an earlier release
	contents           backupfile.Contents
	continuous         bool
	author             perigee.NodeClaims
	metadataHistory    *gossip.BackupMetadata
	journal            []byte // the history of changes; nil in a backup from an earlier release
	bundles            map[perigee.Digest]bool
	functionsWithState map[string]bool                  // keyed by the name of a group
	stateBytes         map[string]int64                 // the size of each group's dump in a backup file
	registries         map[string]*perigee.CellRegistry // by function: the cells according to its state, once that has been read
	uploads            backup.Uploads
	pinned             map[string]*backup.Reader // by function: the Reader for all its groups
}

// HasBundle reports whether the backup contains a bundle or an engine.
func (b *Backup) HasBundle(d perigee.Digest) bool { return b.bundles[d] }

// Desired returns the cluster's configuration at the time of the backup.
func (b *Backup) Desired() *perigee.Desired { return b.metadataHistory.Desired() }

// Revoked reports whether a key had been revoked at the time of the backup.
func (b *Backup) Revoked(id perigee.KeyID) bool { return b.metadataHistory.Revoked(id) }

// MayHold reports whether a function's hard rules allow the node that wrote the file, or the destination.
func (b *Backup) MayHold(fn *perigee.Function) bool {
	check := placement.Allowed
	if b.continuous && fn.Live.Manifest.RunsAtPrimary() { // as for its uploads
		check = placement.AllowedForAllCallers
	}
	_, allowed := check(fn.Policy(), b.author, b.Desired().Regions)
	return allowed
}

// HasState reports whether the backup contains the state of a function, or of one of its Cells.
func (b *Backup) HasState(function string) bool { return b.functionsWithState[function] }

// StateBytes returns the size of the dump of a function or a cell. It is 0 for a continuous backup.
func (b *Backup) StateBytes(function string) int64 { return b.stateBytes[function] }

// SameHead checks that a file that is being read again is still this backup, and returns the key that signed it.
func (b *Backup) SameHead(h *backupfile.Head) (ed25519.PublicKey, error) {
	var again Backup
	key, err := again.verifyHeader(h)
	isSame := again.Cluster == b.Cluster && again.Node == b.Node && again.Made.Equal(b.Made)
	if err == nil && !isSame {
		err = errors.New("the backup file was replaced while it was being restored")
	}
	return key, err
}

// ReadBackup reads a whole backup and verifies its digests, author, records and bundles. Only the records are kept in
// memory.
func ReadBackup(r io.Reader) (*Backup, error) {
	b := &Backup{Missing: []string{}, stateBytes: map[string]int64{}, registries: map[string]*perigee.CellRegistry{}}
	var records [][]byte
	bundles, kept := map[perigee.Digest]bool{}, map[string]bool{}

	err := backupfile.Read(r, backupfile.Handler{
		Head:   b.verifyHeader,
		Record: func(raw []byte) error { records = append(records, raw); return nil },
		Bundle: func(d perigee.Digest, size int64, content io.Reader) error {
			// Some entries hold metadata instead of a bundle. Each reader consumes only an entry of its own kind.
			r := bufio.NewReader(content)
			if journal, err := backupfile.ReadHistory(r); err != nil || journal != nil {
				b.journal = journal
				return err
			}
			if list, err := backupfile.ReadStale(r); err != nil || list != nil {
				b.Stale = list
				return err
			}
			if list, err := backupfile.ReadAddresses(r); err != nil || list != nil {
				b.addresses = list
				return err
			}
			if contents, err := backupfile.ReadContents(r); err != nil {
				return err
			} else if contents != nil {
				b.contents, b.WithSecrets = *contents, contents.WithSecrets
				return nil
			}
			if list, err := backupfile.ReadFallbacks(r); err != nil || list != nil {
				b.Fallbacks = list
				return err
			}

			bundles[d], b.Bytes = true, b.Bytes+size
			return nil
		},
		State: func(name string, part []byte) error {
			b.stateBytes[name] += int64(len(part))
			if kept[name] { // only the first part is needed, for its settings
				return nil
			}
			settings, err := kv.DumpSettings(part)
			if err != nil {
				return fmt.Errorf("%w: state of %.80q: %v", backupfile.ErrDamaged, name, err)
			}
			kept[name], b.registries[name] = true, settings.Cells
			return nil
		},
	})
	if err != nil {
		return nil, err
	}

	if err := b.openRecords(records); err != nil {
		return nil, err
	}
	b.listMissingContents(bundles, kept)
	return b, nil
}

func (b *Backup) openRecords(records [][]byte) (err error) {
	b.Records = len(records)
	b.metadataHistory, err = gossip.OpenPast(b.genesis, slices.Clip(records), bundle.CheckStoredManifest)
	return err
}

// listMissingContents compares the records with the bundles and the state that the backup has.
func (b *Backup) listMissingContents(bundles map[perigee.Digest]bool, kept map[string]bool) {
	past := b.metadataHistory.Desired()
	b.Fallbacks = slices.DeleteFunc(b.Fallbacks, func(f backupfile.Fallback) bool {
		fn := past.Functions[f.Function]
		return fn == nil || fn.Live.ID != f.Failed // it was deployed while the backup was being written
	})

	b.bundles, b.functionsWithState = bundles, kept
	b.Functions, b.Bundles = len(past.Functions), len(bundles)
	for _, fn := range past.ByName() {
		if !bundles[fn.Live.Bundle] {
			b.Missing = append(b.Missing, fn.Name)
		}
		if fn.Live.Manifest.KeepsState() && !kept[fn.Name] {
			b.Stateless = append(b.Stateless, fn.Name)
		}

		for _, name := range slices.Sorted(maps.Keys(fn.Live.Manifest.Blobs)) {
			if fn.Live.Manifest.Blobs[name].Store != "" {
				b.External = append(b.External, fn.Name+"/"+name)
				b.Services = append(b.Services, strings.TrimPrefix(fn.Live.Manifest.Blobs[name].Store, "s3:"))
			}
		}

		// Data is expected in the backup only if the placement rules let it be there.
		allowed := b.MayHold(fn)
		expectsState := fn.Live.Manifest.KeepsState() || len(past.Primaries[fn.Name]) > 0 // a recorded primary also implies state
		if allowed && expectsState && !kept[fn.Name] {
			b.Unreached = append(b.Unreached, fn.Name)
		}

		// kept[fn.Name] covers only cell 0. Further cells that are missing are added to Stateless and Unreached.
		if kept[fn.Name] {
			b.summarizeCells(fn.Name)
		}

		if allowed && !b.hasCode(fn.Live) {
			b.Unfetched = append(b.Unfetched, fn.Name)
		}
	}

	slices.Sort(b.Services)
	b.Services = slices.Compact(b.Services)
}

// verifyHeader verifies a backup's header and returns the key of the node that wrote it.
func (b *Backup) verifyHeader(h *backupfile.Head) (ed25519.PublicKey, error) {
	epochs, err := record.OpenGenesis(h.Genesis)
	if err != nil {
		return nil, err
	}
	now := epochs[len(epochs)-1]
	root, err := x509.ParseCertificate(now.Genesis.Root)
	if err != nil {
		return nil, fmt.Errorf("genesis record: root certificate: %w", err)
	}
	// Accept expired certificates. They expire when all signers are lost, which is exactly when a backup is needed.
	claims, leaf, err := identity.VerifyNode(root, now.Genesis.Cluster, h.Chain, time.Time{})
	if err != nil {
		return nil, err
	}
	if claims.ID != h.Node {
		return nil, fmt.Errorf("the backup names %s as its author but contains the certificate of %s", h.Node, claims.ID)
	}
	b.Cluster, b.Epoch, b.Node, b.Made, b.genesis = now.Genesis.Cluster, now.Number, h.Node, h.CreatedAt.Time().UTC(), h.Genesis
	b.author = claims
	key, _ := leaf.PublicKey.(ed25519.PublicKey) // VerifyNode accepts only Ed25519 keys
	return key, nil
}

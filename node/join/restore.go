package join

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/deploy/opening"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// RestoreConfig names the backup to restore and describes the first node.
type RestoreConfig struct {
	FoundConfig                    // describes the first node; the domain comes from the backup
	Operator    ed25519.PrivateKey // an operator key that was valid at the time of the backup
	Backup      io.ReadSeeker      // read twice: once to verify it and once to restore it

	// Offsite is a continuous backup to use in place of Backup. It is internal to Perigee.
	Offsite *backup.Reader
	// Later has backups that may know of later changes. The keys that they revoke stay revoked, except for Operator.
	Later []*Backup
	// Overrides has the placement overrides from after the backup that stay in effect, by function. It is internal to Perigee.
	Overrides map[string]*perigee.Policy
	// Secrets has the values from the backup that the operator wants to load. It is internal to Perigee.
	Secrets []backup.Secret
	// Drill creates a copy that runs no triggers, reaches no other service and does not replace the original cluster.
	Drill bool
	// Progress, unless it is nil, is called before a function is downloaded from Offsite.
	Progress func(function string)
}

// Restored describes a cluster that was recreated from a backup.
type Restored struct {
	*Founded
	Backup *Backup
	// Missing lists the live functions whose bundle is not on the first node, because the backup lacks it or because
	// their placement excludes the node.
	Missing []string
	Unset   []string // secrets of live functions that must be set again, as <function>/<name>
	Pending []Pending
	Secrets []string // the names of the secrets and certificates that were loaded
	// EndedSplits lists the functions that had a traffic split. Their live revision now serves all clients.
	EndedSplits []string
	// NotRolledBack lists the failed rollouts whose fallback would have admitted callers that the live revision refuses.
	NotRolledBack []backupfile.Fallback
	// Revoked lists the keys that were valid at the time of the backup, and that RestoreConfig.Later revokes.
	Revoked []perigee.KeyID
	// Unreadable describes the damage that has left functions pending, and Bypassed lists the damaged objects that have not.
	Unreadable, Bypassed []string

	firstNode perigee.NodeClaims
}

// takes reports whether the state of a group goes from the backup to the first node.
func (r *Restored) takes(name string) bool {
	b, key := r.Backup, group.KeyNamed(name)
	_, allowed := key.MayHandle(b.view(), r.firstNode)
	return allowed && b.HasState(name) && b.HasState(key.Function)
}

// Pending is a part of a function that Restore could not put on the first node.
type Pending struct {
	Function string         `json:"function"`        // or one of its cells, such as chat@3
	Kind     string         `json:"kind"`            // "code" or "state"
	Bundle   perigee.Digest `json:"bundle,omitzero"` // set for code
	Rule     string         `json:"rule,omitempty"`  // the placement rule that excludes the first node, if any
}

// Restore recreates a cluster from a backup by writing the data directory of its first node. It starts nothing.
//
// The cluster enters a new epoch with new CAs and a new gossip key. Old nodes therefore cannot rejoin and bring back
// records that are not in the backup, and only the secrets in cfg.Secrets remain. User keys and their signatures
// stay valid, which preserves the authorship of each deploy. A backup contains no CA keys, since anyone who found the
// file could then impersonate the cluster.
func Restore(ctx context.Context, cfg RestoreConfig) (*Restored, error) {
	b, err := cfg.readBackup(ctx)
	if err != nil {
		return nil, err
	}
	id := record.KeyIDOf(cfg.Operator.Public().(ed25519.PublicKey))
	if p, ok := b.metadataHistory.Person(id); !ok || p.Role != record.TokenOperator {
		return nil, fmt.Errorf("key %s is not an operator key of cluster %s, or was revoked before the backup: give the operator.key of that cluster with --key", id, b.Cluster)
	}
	if b.Epoch == math.MaxUint32 {
		return nil, errors.New("cannot restore: the cluster's epoch, which counts its restores, has reached its maximum")
	}
	past := b.metadataHistory.Desired()
	cfg.Domain = past.Domain
	out := &Restored{Backup: b, Missing: []string{}, Unset: []string{}}
	c := clusterBootstrap{
		id:               b.Cluster,
		epoch:            b.Epoch + 1,
		previousGenesis:  b.genesis,
		previousEpochEnd: b.metadataHistory.Until(),
		operatorKey:      cfg.Operator,
		drill:            cfg.Drill,
	}
	out.Founded, err = cfg.createCluster(&c, past.Regions, time.Now(), func(c *clusterBootstrap) error {
		if err := cfg.beginAttempt(); err != nil {
			return err
		}
		if err := cfg.writeRestoredData(ctx, c, out); err != nil {
			return err
		}
		return os.Remove(cfg.Dir.Path(attemptFile))
	})
	return out, err
}

func (cfg RestoreConfig) readBackup(ctx context.Context) (*Backup, error) {
	if cfg.Offsite != nil {
		return ReadOffsite(ctx, cfg.Offsite)
	}
	return ReadBackup(cfg.Backup)
}

// attemptFile marks a data directory whose records and state are the work of an unfinished restore.
const attemptFile = "restoring"

// beginAttempt deletes what an interrupted restore has left, and refuses to overwrite any other data.
func (cfg RestoreConfig) beginAttempt() error {
	_, unmarked := os.Stat(cfg.Dir.Path(attemptFile))
	for _, path := range []string{cfg.Dir.Path("state"), cfg.Dir.Path("buckets")} {
		if entries, _ := os.ReadDir(path); len(entries) == 0 {
			continue
		}
		if unmarked != nil {
			return fmt.Errorf("%s has data of another node: move it away, or restore into another directory", path)
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return vfs.Replace(vfs.OS{}, cfg.Dir.Path(attemptFile), nil)
}

// OpensAccess reports whether an earlier manifest admits callers that the live one refuses.
func OpensAccess(live, earlier *perigee.Manifest) bool {
	return len(opening.Change{Before: live, After: earlier}.Opens(opening.BlocksRestore)) > 0
}

// opensAccess is OpensAccess for a rollback to a kept revision. As a fallback, that revision was subject to the rules of both.
func opensAccess(fn *perigee.Function, to perigee.RevisionID) bool {
	return slices.ContainsFunc(fn.Kept, func(rev *perigee.Revision) bool { return rev.ID == to && OpensAccess(&fn.Live.Manifest, &rev.Manifest) })
}

func hasFallback(list []backupfile.Fallback, fn *perigee.Function) bool {
	return slices.ContainsFunc(list, func(f backupfile.Fallback) bool { return f.Function == fn.Name })
}

// repeatsFinishedRollout reports whether new nodes, which have no canary results, would needlessly serve an earlier revision
// while they test the live one. A backup without a journal is from a release that did not list failed rollouts.
func (r *Restored) repeatsFinishedRollout(fn *perigee.Function) bool {
	finished := r.Backup.journal != nil && !hasFallback(r.NotRolledBack, fn)
	rollsOutInStages := fn.Rollout != placement.RolloutAll && len(fn.Kept) > 0
	return finished && rollsOutInStages && len(fn.Conflicts) == 0 // a new record would hide a conflict
}

// amendRecords adds the first records of the new epoch.
func (cfg RestoreConfig) amendRecords(c *clusterBootstrap, out *Restored) (err error) {
	// A failed rollout is rolled back, unless that would open access: as a fallback, the earlier revision was subject to
	// the rules of both.
	out.Backup.Fallbacks = slices.DeleteFunc(out.Backup.Fallbacks, func(f backupfile.Fallback) bool {
		if !opensAccess(out.Backup.metadataHistory.Desired().Functions[f.Function], f.Serving) {
			return false
		}
		out.NotRolledBack = append(out.NotRolledBack, f)
		return true
	})

	// Redeploy only signs a record, which takes effect in writeRestoredData, so Desired does not change here. Two
	// records for one function would conflict. RolloutAll skips the stages of a rollout.
	redeploy := func(function string, rev perigee.RevisionID, rollout string) error {
		return out.Backup.metadataHistory.Redeploy(c.firstNode.GenesisRecord, c.operatorKey, function, rev, rollout, cfg.Overrides[function])
	}
	for _, f := range out.Backup.Fallbacks {
		if err := redeploy(f.Function, f.Serving, placement.RolloutAll); err != nil {
			return err
		}
	}

	for _, fn := range out.Backup.metadataHistory.Desired().ByName() {
		if hasFallback(out.Backup.Fallbacks, fn) {
			continue
		}

		// A backup has neither the code of a split's candidate nor the nodes' verdict on it.
		if fn.Split != nil || out.repeatsFinishedRollout(fn) {
			err = redeploy(fn.Name, fn.Live.ID, placement.RolloutAll)
		} else if cfg.Overrides[fn.Name] != nil {
			err = redeploy(fn.Name, fn.Live.ID, fn.Rollout)
		}
		if err != nil {
			return err
		}
		if fn.Split != nil {
			out.EndedSplits = append(out.EndedSplits, fn.Name)
		}
	}

	// A key that a later backup shows as revoked must not become valid again.
	var later []*gossip.BackupMetadata
	for _, b := range cfg.Later {
		later = append(later, b.metadataHistory)
	}
	out.Revoked, err = out.Backup.metadataHistory.KeepRevocations(c.firstNode.GenesisRecord, c.operatorKey, later)
	return err
}

// writeRestoredData writes the cluster metadata, and the code and state that the node may store.
func (cfg RestoreConfig) writeRestoredData(ctx context.Context, c *clusterBootstrap, out *Restored) error {
	if err := cfg.amendRecords(c, out); err != nil {
		return err
	}
	if err := cfg.addSecrets(c, out); err != nil {
		return err
	}

	// Continue writes the records that remain valid in the new epoch. The directory "state" holds this cluster metadata,
	// and the functions' state goes to "buckets".
	desired, err := out.Backup.metadataHistory.Continue(c.firstNode.GenesisRecord, vfs.OS{}, cfg.Dir.Path("state"), c.firstNode.Identity.Key())
	if err != nil {
		return err
	}
	if err := vfs.Replace(vfs.OS{}, cfg.Dir.Path(history.FileName), out.Backup.journal); err != nil {
		return err
	}

	out.firstNode = c.firstNode.Identity.Claims()
	var functions []*perigee.Function
	wanted, layers := map[perigee.Digest]bool{}, map[perigee.Digest]bool{}
	for _, fn := range desired.ByName() {
		if _, ok := placement.Allowed(fn.Policy(), out.firstNode, desired.Regions); !ok {
			continue
		}
		functions = append(functions, fn)
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			wanted[rev.Bundle], wanted[rev.Manifest.Engine] = true, true
			for _, l := range rev.Manifest.Layers() {
				layers[l.Digest] = true
			}
		}
	}

	store, err := bundle.OpenStore(vfs.OS{}, cfg.Dir.Path("bundles"))
	if err != nil {
		return err
	}
	unpack := cfg.unpackFile
	if cfg.Offsite != nil {
		unpack = cfg.download
	}
	err = unpack(ctx, functions, out, func(d perigee.Digest, size int64, r io.Reader) error {
		if layers[d] {
			return store.Layers.Put(ctx, d, size, r)
		}
		if !wanted[d] {
			return nil
		}
		return store.Put(ctx, d, size, r)
	})
	if err != nil {
		return err
	}

	out.listPending(desired, store)
	return nil
}

// listPending records the code, state and secrets that the first node has not restored.
func (r *Restored) listPending(desired *perigee.Desired, store *bundle.Store) {
	for _, fn := range desired.ByName() {
		rule, allowed := placement.Allowed(fn.Policy(), r.firstNode, desired.Regions)
		if !allowed || !store.HasRevision(fn.Live) {
			r.Missing = append(r.Missing, fn.Name)
			r.Pending = append(r.Pending, Pending{fn.Name, "code", fn.Live.Bundle, rule})
		}

		saved := r.Backup.HasState(fn.Name)
		needsOtherNode := saved && !allowed
		needsOtherBackup := !saved && group.AwaitsRestore(&perigee.View{Desired: desired}, fn.Name)
		if needsOtherNode || needsOtherBackup {
			r.Pending = append(r.Pending, Pending{Function: fn.Name, Kind: "state", Rule: rule})
		} else {
			r.Pending = append(r.Pending, r.Backup.pendingCells(fn.Name, r.firstNode)...)
		}

		for _, name := range desired.Unset(&fn.Live.Manifest) {
			r.Unset = append(r.Unset, fn.Name+"/"+name)
		}
	}
}

// unpackFile passes each bundle of the backup file to put, and writes the state of some functions.
func (cfg RestoreConfig) unpackFile(ctx context.Context, functions []*perigee.Function, out *Restored, put func(perigee.Digest, int64, io.Reader) error) error {
	if _, err := cfg.Backup.Seek(0, io.SeekStart); err != nil {
		return err
	}
	var kept *kv.Restorer
	defer func() {
		if kept != nil {
			kept.Close()
		}
	}()
	return backupfile.Read(cfg.Backup, backupfile.Handler{
		Head:   out.Backup.SameHead,
		Record: func([]byte) error { return nil },
		Bundle: put,
		State: func(function string, part []byte) (err error) {
			owns := func(fn *perigee.Function) bool { return fn.Name == group.KeyNamed(function).Function }
			if ctx.Err() != nil || !slices.ContainsFunc(functions, owns) || !out.takes(function) {
				return ctx.Err()
			}
			if kept == nil {
				if kept, err = kv.OpenRestorer(cfg.Dir.Path("buckets")); err != nil {
					return err
				}
			}
			return kept.Add(function, part)
		},
	})
}

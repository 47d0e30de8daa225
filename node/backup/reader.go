package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	"filippo.io/age/agessh"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/storage/blob"
)

// Options selects a backup at a destination.
//
// Anyone who can write to the bucket can add a cluster and encrypt it to an operator's public key. Trust or Genesis is
// therefore required unless Key has created or restored the cluster, or has enabled its backup.
type Options struct {
	Key     ed25519.PrivateKey // an operator key
	At      time.Time          // the time to read; zero = the newest
	Trust   string             // the Fingerprint of the cluster; optional
	Genesis []byte             // the genesis record of the running cluster, in place of Trust; optional
	Known   []byte             // a genesis record that is genuine, but may not be the latest; optional
	History int                // the side of a fork to read; required if there is one
}

// Reader reads a backup as of a time. It writes nothing to the destination, and is safe for concurrent use.
type Reader struct {
	Cluster Cluster

	site  *Site
	key   age.Identity
	at    time.Time
	files map[perigee.Digest][]string
	nodes []*span // most recent first

	history  int
	forks    Forks // those that exist as of the time, and those of the history
	resolved Forks // those that have ended by that time
}

// candidate is a directory at the destination, with the result of reading its records.
type candidate struct {
	*Reader
	err error
	end time.Time // its last write, whatever the Reader's time
}

// Open finds the cluster and reads its records. If the cluster has been restored before, it uses the epoch of that time.
func Open(ctx context.Context, b Bucket, o Options) (*Reader, error) {
	if len(o.Key) != ed25519.PrivateKeySize {
		return nil, errors.New("reading a continuous backup needs an operator key: use --key")
	}
	key, err := agessh.NewEd25519Identity(o.Key)
	if err != nil {
		return nil, err
	}
	sites, err := findSites(ctx, b, o)
	if err != nil {
		return nil, err
	}
	pinned := o.Trust != "" || o.Genesis != nil
	var found []candidate
	absent := fmt.Errorf("%w of the cluster: check the bucket and the prefix", ErrNoCopy)
	for _, site := range sites {
		r := &Reader{site: site, key: key, at: o.At, history: o.History}
		if err := r.readCluster(ctx); !errors.Is(err, ErrNoCopy) {
			found = append(found, candidate{Reader: r, err: err})
		} else if err != ErrNoCopy { // it says when the backup begins
			absent = err
		}
		if pinned && len(found) > 0 {
			break
		}
	}
	if len(found) == 0 {
		return nil, absent
	}
	r, err := choose(ctx, found)
	if err != nil {
		return nil, err
	}
	if !pinned && !r.site.leadsTo(o.Known) && !r.isVouchedFor(o.Key.Public().(ed25519.PublicKey), sites) {
		return nil, fmt.Errorf("this key has neither created cluster %s nor enabled its backup, so it cannot tell whether the backup is genuine: "+
			"if `perigee backup status` showed the fingerprint %s, confirm it with --fingerprint", r.Cluster.ID, Fingerprint(r.site.epoch.ID))
	}
	if err := r.checkHistory(ctx); err != nil {
		return nil, err
	}
	r.files, err = r.site.completeFiles(ctx)
	return r, err
}

// findSites returns the directories that the options allow, latest epoch first.
func findSites(ctx context.Context, b Bucket, o Options) (sites []*Site, err error) {
	if o.Genesis != nil {
		return lineageOf(b, o.Genesis)
	}
	trust, length := strings.ToLower(strings.TrimSpace(o.Trust)), len(Fingerprint(perigee.Digest{}))
	if o.Trust != "" && len(trust) < length {
		return nil, fmt.Errorf("invalid fingerprint %q: it has %d hexadecimal digits", o.Trust, length)
	}
	names, err := subdirectories(ctx, b, rootDir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if trust != "" && !strings.HasSuffix(name, trust[:length]) {
			continue
		}
		switch site, err := openSite(ctx, b, rootDir+name+"/"); {
		case err != nil:
			return nil, err
		case site == nil:
		case trust == "":
			sites = append(sites, site)
		case strings.HasPrefix(hex.EncodeToString(site.epoch.ID[:]), trust):
			return lineageOf(b, site.epoch.Raw)
		}
	}
	if trust != "" {
		return nil, fmt.Errorf("%w of a cluster with the fingerprint %s", ErrNoCopy, trust)
	}
	slices.SortStableFunc(sites, func(a, b *Site) int { return cmp.Compare(b.epoch.Number, a.epoch.Number) })
	return sites, nil
}

// openSite returns nil for a directory without a backup.
func openSite(ctx context.Context, b Bucket, dir string) (*Site, error) {
	raw, err := b.Get(ctx, dir+genesisKey, record.MaxSize)
	if errors.Is(err, blob.ErrNotFound) {
		if nodes, err := subdirectories(ctx, b, dir+nodesDir); len(nodes) == 0 {
			return nil, err
		}
		return nil, &DamageError{Object: dir + genesisKey, Err: errMissing}
	} else if errors.Is(err, blob.ErrArchived) {
		return nil, &DamageError{Object: dir + genesisKey, Err: err}
	} else if err != nil {
		return nil, err
	}
	site, err := NewSite(b, raw)
	if err != nil || site.dir != dir {
		return nil, &DamageError{Object: dir + genesisKey, Err: cmp.Or(err, errors.New("it belongs to another directory"))}
	}
	return site, nil
}

// lineageOf returns the directories of an epoch and its predecessors, latest first.
func lineageOf(b Bucket, genesis []byte) (sites []*Site, err error) {
	for genesis != nil {
		site, err := NewSite(b, genesis)
		if err != nil {
			return nil, err
		}
		sites, genesis = append(sites, site), site.epoch.Genesis.PreviousGenesis
	}
	return sites, nil
}

// choose returns the candidate that has replaced all others. It ignores the clusters of other operators.
func choose(ctx context.Context, found []candidate) (*Reader, error) {
	own := map[perigee.ClusterID]bool{}
	for _, c := range found {
		own[c.Cluster.ID] = own[c.Cluster.ID] || !errors.Is(c.err, ErrWrongKey)
	}
	found = slices.DeleteFunc(found, func(c candidate) bool { return !own[c.Cluster.ID] })
	if len(found) == 0 {
		return nil, ErrWrongKey
	}
	if len(found) == 1 {
		return found[0].Reader, found[0].err
	}
	for i, c := range found {
		end, err := c.site.lastWriteOf(ctx, c.site)
		if err != nil {
			return nil, err
		}
		found[i].end = end
	}
	for _, c := range found {
		if wins, err := c.replacesAll(ctx, found); wins || err != nil {
			return c.Reader, cmp.Or(err, c.err)
		}
	}
	var list []string
	for _, c := range found {
		condition := fmt.Sprintf("written from %s until %s", formatTime(c.site.began()), formatTime(c.end))
		if c.err != nil {
			condition = c.err.Error()
		}
		list = append(list, fmt.Sprintf("%s (%s, epoch %d, %s)", Fingerprint(c.site.epoch.ID), c.Cluster.ID, c.Cluster.Epoch, condition))
	}
	return nil, fmt.Errorf("the destination has backups of several clusters: choose one with --fingerprint: %s", strings.Join(list, ", "))
}

func (c candidate) replacesAll(ctx context.Context, found []candidate) (bool, error) {
	for _, other := range found {
		if other.site == c.site {
			continue
		}
		if replaced, err := c.site.replaces(ctx, other.site, other.end); !replaced {
			return false, err
		}
	}
	return true, nil
}

func (s *Site) descendsFrom(other *Site) bool {
	return slices.ContainsFunc(s.epochs, func(e record.Epoch) bool { return e.ID == other.epoch.ID })
}

// leadsTo reports whether a genesis record, which may be nil, is that of this epoch or of a successor.
func (s *Site) leadsTo(genesis []byte) bool {
	known, err := NewSite(s.bucket, genesis)
	return err == nil && known.descendsFrom(s)
}

// isVouchedFor reports whether a key has signed something that includes the cluster's genesis record or its ID.
func (r *Reader) isVouchedFor(key ed25519.PublicKey, sites []*Site) bool {
	if slices.ContainsFunc(sites, func(s *Site) bool { return key.Equal(s.epoch.Genesis.Operator) && s.descendsFrom(r.site) }) {
		return true
	}
	return slices.ContainsFunc(r.Cluster.Records, func(raw []byte) bool {
		rec, err := record.DecodeTrusted(raw)
		if err != nil || rec.Kind != record.KindBackup || rec.Verify(key) != nil {
			return false
		}
		payload, err := rec.Open()
		return err == nil && payload.(*record.Backup).Genesis == r.site.epoch.ID
	})
}

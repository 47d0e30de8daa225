// Package backup defines how a continuous backup is stored in an S3 bucket. A Site writes and deletes objects, and a
// Reader rebuilds the cluster's records, files and state as of a time. Package upload decides what a node writes, and when.
// No goroutine outlives a call or an open file.
//
// # Layout, version 1
//
// Each epoch of a cluster has a directory, _backup/CLUSTER-EPOCH-FINGERPRINT/:
//
//	genesis                     the genesis record, whose CA certifies the authors of all other objects
//	nodes/NODE/                 a stream with the records that one node knows (records.go)
//	groups/GROUP/               a stream with the state of one group, such as chat or chat@3 (group.go)
//	files/DIGEST-EDITION/PART   a bundle, engine or image layer (files.go)
//	unused/KIND.NAME            marks one of the above for deletion (retention.go)
//	histories/N/KIND/NAME/      the stream of a node or a group whose writer lacks writes of the original one (fork.go)
//	forks/EVENT.N.KIND.NAME     says that such a stream "began" or "ended"
//	choices/TIME                marks that an operator preferred this epoch to all others, in Unix milliseconds (epochs.go)
//	clock/NODE                  a mark that exists while a node reads the time of the service
//
// A stream (stream.go) consists of copies/ID/PART, which are full copies, and of log/NUMBER, which are segments of changes.
// At a service without conditional writes, it also has the marks claims/CLAIM, and its segments are log/NUMBER_by_CLAIM (claim.go).
//
// No object is overwritten with other contents. Except for genesis and the marks, each is signed by a node and encrypted to the
// operators' keys (object.go). A node can verify the objects and compare a listing with them (audit.go), but cannot read the contents.
package backup

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/storage/blob"
)

const (
	rootDir      = "_backup/"
	genesisKey   = "genesis"
	nodesDir     = "nodes/"
	groupsDir    = "groups/"
	filesDir     = "files/"
	unusedDir    = "unused/"
	historiesDir = "histories/"
	forksDir     = "forks/"
	choicesDir   = "choices/"
	clockDir     = "clock/"
)

// Bucket stores the objects. See blob.Bucket for the methods.
type Bucket interface {
	Create(ctx context.Context, key string, data []byte) error
	Get(ctx context.Context, key string, limit int) ([]byte, error)
	List(ctx context.Context, dir, after string, limit int) ([]blob.BucketEntry, error)
	Walk(ctx context.Context, dir string) ([]blob.BucketEntry, error)
	Delete(ctx context.Context, keys ...string) error
	Conditional() bool
}

var (
	// ErrNoCopy means that the destination has no copy of something, or none that is old enough.
	ErrNoCopy = errors.New("the backup has no copy")
	// ErrWrongKey means that an object was not encrypted to the reader's key.
	ErrWrongKey = errors.New("the key cannot decrypt the backup: use a key that was an operator key of the cluster at that time")
)

// DamageError names an object that is missing or invalid, or that follows a gap.
type DamageError struct {
	Object   string
	LastGood time.Time // the latest Options.At that does not need the object; zero if there is none
	Err      error
}

func (e *DamageError) Error() string {
	if e.LastGood.IsZero() {
		return fmt.Sprintf("backup object %s: %v", e.Object, e.Err)
	}
	return fmt.Sprintf("backup object %s: %v: the last good time is %s", e.Object, e.Err, formatTime(e.LastGood))
}

func (e *DamageError) Unwrap() error { return e.Err }

// asDamage returns nil for other errors, such as those of the network.
func asDamage(err error) *DamageError {
	damage, _ := errors.AsType[*DamageError](err)
	return damage
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// Fingerprint identifies an epoch of a cluster, given the ID of its genesis record.
func Fingerprint(genesis perigee.Digest) string { return hex.EncodeToString(genesis[:16]) }

// Site is the directory of one epoch of a cluster. It is safe for concurrent use.
type Site struct {
	bucket  Bucket
	dir     string
	epoch   record.Epoch
	epochs  []record.Epoch // the epoch and its predecessors
	root    *x509.Certificate
	authors sync.Map // by certificate chain: the verified author
	forks   sync.Map // by blob.BucketEntry: the Fork that it describes
	ends    sync.Map // by epochState: the last write of another epoch that has long been silent
	tails   sync.Map // by directory of a stream: the name of the segment that this Site may continue without a new claim
	parts   sync.Map // by key: the checkedPart of a file
}

// NewSite returns the directory that belongs to a genesis record. It makes no request.
func NewSite(b Bucket, genesis []byte) (*Site, error) {
	epochs, err := record.OpenGenesis(genesis)
	if err != nil {
		return nil, err
	}
	if len(epochs) == 0 {
		return nil, errors.New("the genesis record is empty")
	}
	e := epochs[len(epochs)-1]
	root, err := x509.ParseCertificate(e.Genesis.Root)
	if err != nil {
		return nil, fmt.Errorf("genesis record: root certificate: %w", err)
	}
	dir := fmt.Sprintf("%s%s-%d-%s/", rootDir, e.Genesis.Cluster, e.Number, Fingerprint(e.ID))
	return &Site{bucket: b, dir: dir, epoch: e, epochs: epochs, root: root}, nil
}

// Init writes the genesis record, unless it is there and intact.
func (s *Site) Init(ctx context.Context) error {
	raw, err := s.bucket.Get(ctx, s.dir+genesisKey, record.MaxSize)
	if err == nil && record.ID(raw) == s.epoch.ID {
		return nil
	} else if err == nil || errors.Is(err, blob.ErrArchived) {
		err = s.bucket.Delete(ctx, s.dir+genesisKey)
	}
	if err != nil && !errors.Is(err, blob.ErrNotFound) {
		return err
	}
	return s.ensure(ctx, s.dir+genesisKey, s.epoch.Raw)
}

// ensure writes an object whose key determines its contents. Without conditional writes, two concurrent calls may both write
// it. That only makes it younger, which delays deletions.
func (s *Site) ensure(ctx context.Context, key string, data []byte) error {
	if !s.bucket.Conditional() {
		if _, err := s.bucket.Get(ctx, key, 1); errors.Is(err, blob.ErrArchived) {
			return nil
		} else if !errors.Is(err, blob.ErrNotFound) {
			return err
		}
	}
	return s.createOwn(ctx, key, data)
}

// createOwn writes an object that can only exist with the same contents.
func (s *Site) createOwn(ctx context.Context, key string, data []byte) error {
	err := s.bucket.Create(ctx, key, data)
	if errors.Is(err, blob.ErrPrecondition) {
		return nil
	}
	return err
}

// Groups returns the names of the groups that have a directory.
func (s *Site) Groups(ctx context.Context) ([]string, error) {
	return subdirectories(ctx, s.bucket, s.dir+groupsDir)
}

func subdirectories(ctx context.Context, b Bucket, dir string) (names []string, err error) {
	entries, err := b.List(ctx, dir, "", 0)
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name, "/"); ok {
			names = append(names, name)
		}
	}
	return names, err
}

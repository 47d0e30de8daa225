package worker

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/transfer"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/admin"
)

// This file receives a bundle ahead of its deploy. The caller checks the records and the hard rules.

const (
	maxActiveUploads    = 16
	maxUploadBases      = 2 // a stored bundle and an earlier upload
	uploadPruneInterval = 5 * time.Second
	borrowBaseTime      = time.Minute // for downloading a base, and then for the upload to open it

	// abandonedAfter is how long a short disk keeps an upload that makes no progress.
	abandonedAfter = 5 * time.Minute
)

// OfferUpload returns where the upload of a revision's bundle continues, and the bases from which it can copy. The offer
// is empty if the deploy has to carry the bundle.
func (r *Replicator) OfferUpload(ctx context.Context, rev *perigee.Revision) (admin.UploadOffer, error) {
	offer := admin.UploadOffer{Node: r.cfg.Self().ID}
	upload, unlock, err := r.lockUpload(ctx, rev)
	if err != nil {
		return offer, err
	}
	defer unlock()

	// Many builds differ each time, so an upload of another bundle is useful too.
	var earlier bundle.UploadInfo
	uploads, err := r.cfg.Store.Uploads()
	if err != nil {
		return offer, err
	}
	for _, u := range uploads {
		if u.Upload == upload {
			offer.Offset = u.Size
		} else if u.Upload == r.uploadOf(rev, u.Bundle) && u.Size > earlier.Size {
			earlier = u
		}
	}

	// The upload and the bundle exist side by side until the deploy is recorded.
	spare := perigee.Bytes(r.cfg.Disk.Room()) - (2*rev.Size - perigee.Bytes(offer.Offset))
	if spare < 0 {
		return admin.UploadOffer{}, nil
	}

	for _, base := range []perigee.Digest{r.obtainBase(ctx, rev, spare), earlier.Bundle} {
		file, err := r.openBase(rev, base)
		if err != nil {
			continue // there is no such base, or it has just been deleted
		}
		index, err := transfer.NewIndex(ctx, file, int64(rev.Size))
		file.Close()
		if err == nil {
			offer.Bases = append(offer.Bases, admin.UploadBase{Digest: base, Index: index})
		}
	}
	return offer, ctx.Err()
}

// obtainBase returns a stored base for rev, or zero. If only peers have one, as for a preview on another node than
// production, it downloads that if it fits into spare bytes. The links between nodes are usually much faster than the user's.
func (r *Replicator) obtainBase(ctx context.Context, rev *perigee.Revision, spare perigee.Bytes) perigee.Digest {
	if base, ok := r.storedBase(rev); ok {
		return base
	}

	ctx, cancel := context.WithTimeout(ctx, borrowBaseTime)
	defer cancel()
	for _, base := range r.baseCandidates(rev) {
		if base.Manifest.Container != nil || ctx.Err() != nil { // Fetch would also download the layers
			continue
		}
		if base.Size > spare {
			continue
		}

		release := r.Use(base.Bundle)
		if r.Fetch(ctx, base, "") == nil { // this checks the hard rules of the base
			time.AfterFunc(borrowBaseTime, release)
			return base.Bundle
		}
		release()
	}
	return perigee.Digest{}
}

// openBase opens a base if the author of rev may read it.
func (r *Replicator) openBase(rev *perigee.Revision, base perigee.Digest) (vfs.File, error) {
	inScope := slices.ContainsFunc(r.baseCandidates(rev), func(c *perigee.Revision) bool { return c.Bundle == base })
	if inScope && r.cfg.Store.Has(base) {
		return r.cfg.Store.OpenUnverified(base)
	}

	file, err := r.cfg.Store.OpenUpload(r.uploadOf(rev, base))
	if vfs.NotExist(err) {
		return nil, fmt.Errorf("bundle %s is not available to key %s as a base", base.Short(), rev.Author)
	}
	return file, err
}

// TakeUpload continues the upload of a revision's bundle at offset, with a difference from the given bases.
func (r *Replicator) TakeUpload(ctx context.Context, rev *perigee.Revision, offset int64, bases []perigee.Digest, difference io.Reader) error {
	if offset < 0 || offset > int64(rev.Size) || len(bases) > maxUploadBases {
		return errors.New("invalid upload: use the offset and the bases of the offer")
	}
	if err := r.roomForBundle(rev.Size - perigee.Bytes(offset)); err != nil {
		return err
	}
	upload, unlock, err := r.lockUpload(ctx, rev)
	if err != nil {
		return err
	}
	defer unlock()

	if !r.activeUploads.TryAcquire(1) {
		return errors.New("too many uploads in progress: try again in a moment")
	}
	defer r.activeUploads.Release(1)

	var files []io.ReaderAt
	for _, base := range bases {
		file, err := r.openBase(rev, base)
		if err != nil {
			return err
		}
		defer file.Close()
		files = append(files, file)
	}

	rebuilt, err := transfer.NewDifferenceReader(difference, int64(rev.Size)-offset, files...)
	if err != nil {
		return err
	}
	defer rebuilt.Close()

	// Without the check, an upload could write to its deleted file for hours.
	return r.cfg.Store.AppendUpload(ctx, upload, offset, flow.CheckedReader(rebuilt, func() error { return r.checkUploadNeeded(upload) }))
}

// CommitUpload stores the bundle that the author of rev has uploaded. The caller protects it with Use.
func (r *Replicator) CommitUpload(ctx context.Context, rev *perigee.Revision) error {
	upload, unlock, err := r.lockUpload(ctx, rev)
	if err != nil {
		return err
	}
	defer unlock()
	return r.cfg.Store.CommitUpload(ctx, upload, int64(rev.Size))
}

// lockUpload waits until no other request uses the upload of rev. A request whose client has vanished ends when it stalls.
func (r *Replicator) lockUpload(ctx context.Context, rev *perigee.Revision) (u bundle.Upload, unlock func(), err error) {
	u = r.uploadOf(rev, rev.Bundle)
	release, err := r.layerLocks.lock(ctx, digest.Sum([]byte(u.String())))
	if err != nil {
		return u, nil, err
	}

	r.lockedUploads.Store(u, true)
	return u, func() {
		r.lockedUploads.Delete(u)
		release()
	}, nil
}

// uploadOf names an upload of the bundle d by the author of rev.
func (r *Replicator) uploadOf(rev *perigee.Revision, d perigee.Digest) bundle.Upload {
	return bundle.Upload{Function: rev.Manifest.Name, Head: r.uploadHead(rev.Manifest.Name), Owner: rev.Author, Bundle: d}
}

// uploadHead changes with each deploy, removal or new placement of a function. That ends the function's uploads, so none
// stays on a node that new hard rules exclude.
func (r *Replicator) uploadHead(function string) string {
	head := liveDeployRecordDigest(r.cfg.Gossip.View(), function)
	return hex.EncodeToString(head[:8])
}

// checkUploadNeeded returns the reason why an upload is obsolete, or nil. A full disk ends all uploads.
func (r *Replicator) checkUploadNeeded(u bundle.Upload) error {
	if u.Head != r.uploadHead(u.Function) {
		return fmt.Errorf("%s was changed during the upload", u.Function)
	}
	return r.cfg.Disk.Full()
}

// pruneUploads deletes obsolete uploads until ctx is canceled.
func (r *Replicator) pruneUploads(ctx context.Context) {
	needed := func(u bundle.UploadInfo) bool { return r.checkUploadNeeded(u.Upload) == nil }
	for backoff.Sleep(ctx, uploadPruneInterval) {
		if err := r.cfg.Store.PruneUploads(time.Now(), needed); err != nil {
			r.log.Warn("failed to delete unfinished uploads", "err", err)
		}
	}
}

// DropAbandonedUploads deletes the unfinished uploads of bundles and layers that have made no progress for a while. It
// reports whether it has left layers to the next collection.
func (r *Replicator) DropAbandonedUploads() (pending bool) {
	r.dropIdleUploads(abandonedAfter)
	return r.endAbandonedLeases()
}

// dropIdleUploads deletes the uploads that no request is using, and that have not been written for some time.
func (r *Replicator) dropIdleUploads(idle time.Duration) {
	err := r.cfg.Store.PruneUploads(time.Now(), func(u bundle.UploadInfo) bool {
		_, inUse := r.lockedUploads.Load(u.Upload)
		return inUse || time.Since(u.Modified) < idle
	})
	if err != nil {
		r.log.Warn("failed to delete unfinished uploads", "err", err)
	}
}

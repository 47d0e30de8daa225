package store

import "errors"

// salvageBlobs copies the objects that are wholly readable, and returns the number of the others. Unfinished uploads are
// left out. The caller holds from open for a salvage.
func salvageBlobs(from, to *DB) (lost int, err error) {
	var stores []*BlobStore
	if err := from.View(func(tx *Tx) error { stores = tx.BlobStores(); return nil }); err != nil || len(stores) == 0 {
		return 0, err
	}
	copies := map[int64]*BlobStore{} // by the ID in from
	if err := to.Update(NoSync, func(tx *Tx) error {
		for _, s := range stores {
			copies[s.id], lost = new(*s), lost+int(s.Objects)
			tx.insertBlobStore(copies[s.id])
		}
		return nil
	}); err != nil {
		return 0, err
	}
	// IDs are nearly consecutive. Behind a damaged page, the steps grow until they pass any possible ID.
	for id, gap := int64(1), int64(0); id < 1<<(63-chunkBits); {
		var b *Blob
		switch err := from.View(func(tx *Tx) error { b = tx.findBlob("WHERE id >= ? ORDER BY id LIMIT 1", id); return nil }); {
		case errors.Is(err, ErrDamaged):
			id, gap = id+1+gap/64, gap+1+gap/64
			continue
		case err != nil:
			return 0, err
		case b == nil:
			return lost, noteLostBlobs(to, stores, copies)
		}
		id, gap = b.id+1, 0
		if b.state != blobPublished || copies[b.store] == nil {
			continue
		}
		if intact, err := salvageBlob(from, to, copies[b.store], b); err != nil {
			return 0, err
		} else if intact {
			lost--
		}
	}
	return lost, noteLostBlobs(to, stores, copies)
}

func noteLostBlobs(to *DB, stores []*BlobStore, copies map[int64]*BlobStore) (err error) {
	for _, s := range stores {
		err = errors.Join(err, to.noteLoss(Loss{Blobs, s.Name, int(s.Objects - copies[s.id].Objects)}))
	}
	return err
}

// salvageBlob copies one object, without its division into parts. If it is damaged, its beginning is left to the sweeps.
func salvageBlob(from, to *DB, s *BlobStore, b *Blob) (intact bool, err error) {
	target := &Blob{Token: b.Token, Key: b.Key, ETag: b.ETag, Metadata: b.Metadata, store: s.id, state: blobUploading}
	for done := false; !done; {
		if err := to.Update(NoSync, func(tx *Tx) error {
			if target.id == 0 {
				tx.insertBlob(target, s.Created)
			}
			for copied := 0; copied < loadBatchBytes && target.Size < b.Size; copied += BlobChunkBytes {
				var chunk []byte
				err := from.View(func(tx *Tx) error {
					chunk = tx.ReadBlob(b.Token, target.Size, min(BlobChunkBytes, b.Size-target.Size))
					return nil
				})
				if done = errors.Is(err, ErrDamaged) || (err == nil && chunk == nil); done {
					break
				} else if err != nil {
					return err
				}
				tx.exec("INSERT INTO blob_chunks VALUES (?, ?)", target.chunkID(target.Size/BlobChunkBytes), chunk)
				target.Size, s.Pending = target.Size+int64(len(chunk)), s.Pending+int64(len(chunk))
			}
			tx.saveBlob(target, s.Created)
			if target.Size == b.Size {
				done, intact = true, true
				tx.publish(s, target, b.Uploaded, s.Created)
			}
			tx.saveBlobStore(s)
			return nil
		}); err != nil {
			return false, err
		}
	}
	return intact, nil
}

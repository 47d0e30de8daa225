package store

import (
	"slices"
	"time"
)

// A restore copies objects between the backups of two cells. Neither database is replicated yet.

// UncoverCopies returns the objects of a namespace that a cell has a copy of, each with its directory and the epoch in which
// that copy was current. It makes the sealed ones readable, so the database must be discarded afterwards.
func (tx *Tx) UncoverCopies(n *Namespace, cell uint16) (copies []Owner) {
	for _, o := range slices.Collect(tx.Owners(n, nil)) {
		if o.State == Sealed {
			tx.renameObject(tx.SealedCopy(o.Object), tx.objectKey(o.Object))
		}
	}
	for d := range tx.Objects(n, nil) {
		o := tx.Owner(ObjectDatabase(n.Name, tx.ObjectDetails(d).ID))
		switch o.State {
		case Unlisted:
			o.Directory = cell
		case Sealed:
			o.Epoch--
		}
		copies = append(copies, o)
	}
	return copies
}

// AdoptCopy makes a cell the owner of one of the UncoverCopies of another, unless it has a later copy itself.
func (tx *Tx) AdoptCopy(from *Tx, o Owner, cell uint16, now time.Time) {
	tx.use(Databases | Objects | Owners)
	key, h := tx.createObjectKey(o.Object, now), from.CopyHeader(o.Object)
	row := tx.ownerAt(key, o.Object)
	if h == nil || row.Epoch > o.Epoch {
		return
	}
	if row.State == Unlisted && tx.objectAt(key) != nil { // the object was born in this cell, which still owns it
		return
	}

	c := &ownerChange{tx: tx, self: cell, now: now, state: tx.Ownership()}
	c.deleteCopy(key, row)

	hidden := arrivalKey(key, 0) // as in a move, the namespace counts only the complete copy
	tx.CreateDatabase(Database{object: hidden, Created: now})
	d := tx.objectAt(hidden)
	if d == nil { // the transaction has failed
		return
	}
	for part := range from.CopyParts(o.Object, h, nil) {
		tx.writeCopyPart(d, part)
	}
	tx.completeCopy(d, h)
	tx.saveDatabase(d)

	tx.renameObject(tx.objectAt(hidden), key)
	c.own(key, Owner{Epoch: o.Epoch, Directory: o.Directory, numberOffset: h.Number - tx.Settings().Number})
}

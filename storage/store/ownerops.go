package store

import "time"

// The methods of this file apply one step of a move to one object. key is nil if its namespace does not exist, row is its
// present row, and arg is its element of OwnerOp.Objects.

func (c *ownerChange) step(kind OpKind) Failure {
	if kind == OpRelease || kind == OpForget {
		if c.state.IsHeld(c.now) {
			return Held
		}
		c.state.Holds = nil
	}
	switch kind {
	case OpSeal:
		c.forEach(c.seal)
	case OpAdopt:
		c.forEach(c.adopt)
	case OpPoint:
		c.forEach(c.point)
	case OpRelease:
		c.forEach(c.release)
	case OpRefuse:
		for _, arg := range c.Objects {
			c.refuse(c.Peer, arg.Ticket)
		}
	case OpDiscard:
		c.forEach(c.discard)
	case OpForget:
		c.forEach(c.forget)
	case OpSetPlacement:
		c.forEach(c.setPlacement)
	}
	return Succeeded
}

func (c *ownerChange) forEach(apply func(key []byte, row, arg Owner)) {
	for _, arg := range c.Objects {
		key := c.tx.objectKey(arg.Object)
		apply(key, c.tx.ownerAt(key, arg.Object), arg)
	}
}

// tick returns a new epoch, ticket or number of a copy.
func (c *ownerChange) tick() uint64 {
	c.state.Clock++
	return c.state.Clock
}

func (c *ownerChange) owns(row Owner, directory uint16) bool {
	return row.State == Owned || (row.State == Unlisted && directory == c.self)
}

func (c *ownerChange) seal(key []byte, row, arg Owner) {
	if !c.owns(row, arg.Directory) || c.Peer == c.self || arg.Ticket <= c.state.Refused[c.Peer] {
		return
	}
	d := c.tx.objectAt(key)
	if !c.Header.HasVersionOf(c.tx.CopyHeader(arg.Object)) {
		return
	}
	if key == nil {
		key = c.tx.createObjectKey(arg.Object, c.now)
	}
	c.tx.renameObject(d, sealedKey(key))
	row.State, row.Epoch, row.Directory, row.Peer, row.Ticket = Sealed, c.tick(), arg.Directory, c.Peer, arg.Ticket
	row.Location, row.LocationEpoch, row.emptySince = c.Peer, row.Epoch, time.Time{}
	c.tx.saveOwner(key, row)
}

func (c *ownerChange) refuse(peer uint16, ticket uint64) {
	if c.state.Refused == nil {
		c.state.Refused = map[uint16]uint64{}
	}
	c.state.Refused[peer] = max(c.state.Refused[peer], ticket)
}

func (c *ownerChange) adopt(key []byte, row, arg Owner) {
	a, ok := c.tx.findArrival(key, "ticket", arg.Ticket)
	if !ok || arg.Ticket <= c.state.Generation { // a reconciliation has decided the moves before it
		return
	}
	c.deleteCopy(key, row)
	c.tx.renameObject(c.tx.objectAt(arrivalKey(key, a.Copy)), key)
	c.budget = c.tx.deleteArrival(key, a.Copy, c.now, c.budget) // so a repeat does nothing
	c.state.Clock = max(c.state.Clock, arg.Epoch)
	a.placement.Time = c.now.UnixMilli()
	c.own(key, Owner{Epoch: arg.Epoch, Directory: arg.Directory, Placement: a.placement, numberOffset: a.numberOffset})
}

// own saves the row of an object whose database, if it has one, is visible.
func (c *ownerChange) own(key []byte, row Owner) {
	row.State, row.Peer, row.Ticket, row.Location, row.LocationEpoch = Owned, 0, 0, c.self, row.Epoch
	if d := c.tx.objectAt(key); d != nil {
		d.scheduleSweep(c.now) // the sweep computes when its history expires
		c.tx.saveDatabase(d)
	} else {
		row.emptySince = c.now
	}
	c.tx.saveOwner(key, row)
}

// deleteCopy deletes the database that belongs to a row which is about to be replaced.
//
// While a row is sealed, a repeat of its Seal does nothing. So its ticket is refused only now, which lets the Seals of
// different objects arrive in any order.
func (c *ownerChange) deleteCopy(key []byte, row Owner) {
	if row.State == Sealed {
		c.refuse(row.Peer, row.Ticket)
		key = sealedKey(key)
	}
	c.budget = c.tx.deleteObjectAt(key, c.now, c.budget)
}

func (c *ownerChange) point(key []byte, row, arg Owner) {
	if row.HasLeft() && arg.Epoch > row.LocationEpoch {
		row.Location, row.LocationEpoch = c.Peer, arg.Epoch
		c.state.Clock = max(c.state.Clock, row.LocationEpoch)
		c.tx.saveOwner(key, row)
	}
}

func (c *ownerChange) release(key []byte, row, arg Owner) {
	if row.State == Sealed && row.Epoch == arg.Epoch {
		c.deleteCopy(key, row)
		c.tx.saveOwner(key, row.released(c.self))
	}
}

// released returns what remains of a sealed row in a cell.
func (o Owner) released(cell uint16) Owner {
	if o.Directory != cell {
		return Owner{Object: o.Object}
	}
	return Owner{Object: o.Object, State: Away, Directory: cell, Location: o.Location, LocationEpoch: o.LocationEpoch}
}

// discard deletes the reservation with a ticket. Without a ticket, it deletes the copy OwnerOp.Copy unless that has got one.
func (c *ownerChange) discard(key []byte, _, arg Owner) {
	column, value := "ticket", arg.Ticket
	if arg.Ticket == 0 {
		column, value = "copy", c.Copy
	}
	if a, ok := c.tx.findArrival(key, column, value); ok && a.Ticket == arg.Ticket {
		c.budget = c.tx.deleteArrival(key, a.Copy, c.now, c.budget)
	}
}

func (c *ownerChange) forget(key []byte, row, _ Owner) {
	if row.State == Owned && row.Directory == c.self && c.tx.objectAt(key) == nil {
		c.tx.saveOwner(key, Owner{})
	}
}

// setPlacement keeps the epoch, which is 0 for an object without a row, so the object's instance goes on.
func (c *ownerChange) setPlacement(_ []byte, row, arg Owner) {
	if c.owns(row, arg.Directory) {
		row.Directory, row.Placement = arg.Directory, arg.Placement
		row.Placement.Time = c.now.UnixMilli()
		c.own(c.tx.createObjectKey(arg.Object, c.now), row)
	}
}

// correct gives a row the state of arg. With Owned, the cell's copy becomes the object. With Sealed, it is kept until its
// release, and a row that is sealed already changes only its location. With the other states, the copy is deleted.
func (c *ownerChange) correct(key []byte, row, arg Owner) {
	switch {
	case arg.State == Sealed && !row.HasLeft() && c.tx.objectAt(key) != nil:
		c.tx.renameObject(c.tx.objectAt(key), sealedKey(key))
		arg.Peer, arg.Placement, arg.numberOffset = arg.Location, row.Placement, row.numberOffset
		c.tx.saveOwner(key, arg)
	case arg.State == Away, arg.State == Sealed && row.State != Sealed:
		key = c.tx.createObjectKey(arg.Object, c.now)
		c.deleteCopy(key, row)
		c.tx.saveOwner(key, arg.released(c.self))
	case row.State == Unlisted: // this is a repeat, or the namespace was dropped
	case arg.State == Owned:
		c.tx.renameObject(c.tx.objectAt(sealedKey(key)), key)
		row.Epoch = arg.Epoch
		c.own(key, row)
	case arg.State == Sealed:
		row.Location, row.LocationEpoch = arg.Location, arg.LocationEpoch
		c.tx.saveOwner(key, row)
	default:
		c.deleteCopy(key, row)
		c.tx.saveOwner(key, Owner{})
	}
}

// MayCommit reports whether a writer that opened an object in an epoch may still change it. The Raft term cannot tell,
// because an object can leave and return within one.
func (tx *Tx) MayCommit(object string, epoch uint64) bool {
	row := tx.Owner(object)
	if row.State == Unlisted && tx.Settings().Cell != 0 && tx.Ownership().Closed {
		return false
	}
	return !row.HasLeft() && row.Epoch == epoch
}

package restore

import (
	"bytes"
	"fmt"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/store"
)

// census compares the cells of a function one after another. It finds the Durable Objects that have left their directory and
// are in no other. An ID includes a checksum of its namespace, so it is enough as a key.
type census map[store.ObjectID]whereabouts

type whereabouts struct {
	location uint16 // the cell that the directory names
	found    bool   // some cell has a copy
}

func (c census) add(tx *store.Tx) error {
	for _, n := range tx.Namespaces() {
		for o := range tx.Owners(n, nil) {
			switch {
			case o.State != store.Away:
				c[o.ID()] = whereabouts{found: true}
			case !c[o.ID()].found && n.Removed.IsZero(): // cells delete a removed class one by one
				c[o.ID()] = whereabouts{location: o.Location}
			}
		}
	}
	return nil
}

// check returns an error if objects are missing from the cells that were read.
func (c census) check(function string, wasRead func(cell uint16) bool) error {
	var example store.ObjectID
	missing := 0
	for id, w := range c {
		if w.found || !wasRead(w.location) {
			continue
		}
		missing++
		if bytes.Compare(id[:], example[:]) > 0 {
			example = id
		}
	}
	if missing == 0 {
		return nil
	}
	return fmt.Errorf("the cells of %s disagree, so %d of its Durable Objects would start empty, such as %s of cell %d: use another backup or an earlier time",
		function, missing, objectid.ID(example), c[example].location)
}

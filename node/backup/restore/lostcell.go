package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// An object that has moved into a lost cell since the backup is in the backup of another cell, which survives and is not loaded.
// So the lost cell receives every object that the survivors had then and lack now. Some of those were deleted instead. The
// reconciliation of the cells tells them apart, because a surviving owner or directory always wins against a restored copy.

// sendLostCells loads the lost cells of the functions that have surviving ones, and returns the source's other offers.
func (r *resumption) sendLostCells(ctx context.Context, s *Source, needs []admin.RestoreNeed) (others []admin.RestoreNeed, err error) {
	for _, o := range s.AvailableData(r.delivered.Remaining(needs)) {
		cell := lostCell{source: s, key: group.KeyNamed(o.Function)}
		cell.classify(needs)
		if !o.State || !o.Lost || o.Node == "" || len(cell.survivors) == 0 || s.checkCells(o) != nil {
			others = append(others, o)
			continue
		}
		if failed := cell.send(ctx, o.Node, r.dial); failed != nil {
			err = errors.Join(err, fmt.Errorf("restore %s on %s: %w", o.Function, o.Node, failed))
			continue
		}
		r.Warn("the objects of %s return to %s, including any that moved there later, while the other cells of %s keep their present data", cell.key, s.Moment(), cell.key.Function)
		r.noteLoaded(s, admin.RestoreNeed{Function: o.Function, Node: o.Node, State: true, Lost: true})
		if len(o.Bundles) > 0 {
			o.State = false
			others = append(others, o)
		}
	}
	return others, err
}

type lostCell struct {
	source    *Source
	key       group.Key
	lost      []group.Key // the cells of the backup that are loaded, including this one
	survivors []string    // the others, as far as they can exchange objects with this one
}

func (c *lostCell) classify(needs []admin.RestoreNeed) {
	for _, name := range c.source.savedGroups(c.key.Function) {
		switch other := group.KeyNamed(name); {
		case slices.ContainsFunc(needs, func(n admin.RestoreNeed) bool { return n.Function == name && n.State }):
			c.lost = append(c.lost, other)
		case c.directoryOf(other) == c.directoryOf(c.key):
			c.survivors = append(c.survivors, name)
		}
	}
}

// directoryOf is the same for the cells that can exchange objects. Cell 0 serves a jurisdiction in which the function resides.
func (c *lostCell) directoryOf(key group.Key) objectid.Jurisdiction {
	rules, regions := c.source.Rules(key.Function)
	if j := key.Jurisdiction(); j != objectid.Anywhere && !manifest.ResidesIn(rules, j.Group(), regions) {
		return j
	}
	return objectid.Anywhere
}

func (c *lostCell) send(ctx context.Context, node perigee.NodeID, dial Dialer) error {
	client, hangUp, err := dial(ctx, node)
	if err != nil {
		return err
	}
	defer hangUp()
	return c.source.Rebuild(ctx, []string{c.key.String()}, func(name string, data Data) error {
		present := map[string]map[string]bool{} // the IDs in each namespace
		isPresent := func(namespace string, id objectid.ID) bool {
			if present[namespace] == nil {
				present[namespace] = listObjects(ctx, client, c.key.Function, namespace)
			}
			return present[namespace][id.String()]
		}
		err := c.source.Rebuild(ctx, c.survivors, func(name string, survivor Data) error {
			return survivor.DB().Update(store.NoSync, func(from *store.Tx) error { return c.adopt(data.DB(), from, group.KeyNamed(name).Cell, isPresent) })
		})
		if err != nil {
			return err
		}
		upload := c.source.startStateUpload(name, func(dump io.Reader) error { return client.RestoreState(ctx, name, dump) })
		err = data.Dump(func(part []byte) error {
			upload.write(part)
			return ctx.Err()
		})
		return cmp.Or(err, upload.finish(err))
	})
}

// adopt copies the missing objects from the backup of a surviving cell.
func (c *lostCell) adopt(to *store.DB, from *store.Tx, cell uint16, isPresent func(string, objectid.ID) bool) error {
	return to.Update(store.NoSync, func(tx *store.Tx) error {
		for _, n := range from.Namespaces() {
			for _, o := range from.UncoverCopies(n, cell) {
				if c.takes(o) && !isPresent(n.Name, o.ID()) {
					tx.AdoptCopy(from, o, c.key.Cell, time.Now())
				}
			}
		}
		return from.Err()
	})
}

// takes chooses one of the lost cells for an object: its directory, or else the first that its jurisdiction allows.
func (c *lostCell) takes(o store.Owner) bool {
	i := slices.IndexFunc(c.lost, func(k group.Key) bool { return k.Cell == o.Directory })
	if i < 0 {
		i = slices.IndexFunc(c.lost, func(k group.Key) bool { return k.Jurisdiction() == objectid.ID(o.ID()).ApparentJurisdiction() })
	}
	return i >= 0 && c.lost[i] == c.key
}

// listObjects returns the IDs that the running cells have. An incomplete list only makes the upload larger, so errors end it.
func listObjects(ctx context.Context, c *admin.Client, function, namespace string) map[string]bool {
	ids := map[string]bool{}
	for query := (url.Values{"limit": {strconv.Itoa(admin.MaxObjectPage)}}); ; {
		body, err := c.Objects(ctx, http.MethodGet, []string{function, namespace}, query, nil)
		if err != nil {
			return ids
		}
		var page admin.ObjectPage
		err = errors.Join(json.NewDecoder(body).Decode(&page), body.Close())
		for _, o := range page.Objects {
			ids[o.ID] = true
		}
		if err != nil || page.Next == "" {
			return ids
		}
		query.Set("after", page.Next)
	}
}

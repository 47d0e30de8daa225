package adminapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

func (api *Objects) cellsOf(o objectRequest) []group.Cell {
	cells := group.Cells(api.View(), o.function)
	if len(cells) == 0 && o.live.UsesCells() { // a call explains why the function has no state
		return []group.Cell{{Key: group.Main(o.function)}}
	}
	return cells
}

// askCells asks all cells at once. It fails only if none has a result.
func askCells[T any](cells []group.Cell, ask func(group.Key) (T, error)) (results []T, omitted []admin.ObjectOmission, err error) {
	answers, errs := make([]T, len(cells)), make([]error, len(cells))
	var asking sync.WaitGroup
	for i, c := range cells {
		asking.Go(func() { answers[i], errs[i] = ask(c.Key) })
	}
	asking.Wait()
	for i, c := range cells {
		if errs[i] == nil {
			results = append(results, answers[i])
			continue
		}
		omitted = append(omitted, admin.ObjectOmission{
			Cell:         c.Cell,
			Jurisdiction: c.Key.Jurisdiction().String(),
			Unreachable:  !hasStatus(errs[i], http.StatusForbidden),
			Reason:       errs[i].Error(),
		})
	}
	if len(results) == 0 {
		return nil, nil, cmp.Or(errs...)
	}
	return results, omitted, nil
}

func (api *Objects) listCells(o objectRequest) (any, error) {
	list := []admin.ObjectCell{}
	for _, c := range group.Cells(api.View(), o.function) {
		list = append(list, admin.ObjectCell{ObjectSite: api.siteOf(c.Key), Anchor: c.Anchor, Directory: c.Directory})
	}
	return list, nil
}

func (m *Member) siteOf(key group.Key) admin.ObjectSite {
	v, site := m.View(), admin.ObjectSite{Cell: key.Cell, Jurisdiction: key.Jurisdiction().String()}
	if h := key.LatestPrimary(v); h != nil {
		site.Node = h.Node
	}
	if p := v.Observed.Nodes[site.Node]; p != nil {
		site.Region = p.Region
	}
	return site
}

func (api *Objects) locationOf(owner objectdb.Owner, id string) admin.ObjectLocation {
	at := admin.ObjectLocation{ObjectSite: api.siteOf(owner.Key), Reason: cmp.Or(owner.Reason, "created here"), Fixed: owner.Fixed}
	if parsed, err := objectdb.ParseID(id); err == nil { // cell 0 may have objects with and without a jurisdiction
		at.Jurisdiction = objectdb.JurisdictionOf(parsed).String()
	}
	if owner.Time != 0 {
		at.Placed = time.UnixMilli(owner.Time).UTC()
	}
	return at
}

func (api *Objects) listObjectClasses(o objectRequest) (any, error) {
	type contents struct {
		stored []objectdb.Namespace
		active map[string][]admin.Object
	}
	cells, omitted, err := askCells(api.cellsOf(o), func(key group.Key) (c contents, err error) {
		c.stored, err = api.Store.NamespacesIn(o.Context(), key)
		if err == nil && o.live.UsesCells() {
			c.active, err = api.Activity.call(o.Context(), key, countActiveObjects, nil)
		}
		return c, err
	})
	classes := map[string]*admin.ObjectClass{}
	classOf := func(namespace string) *admin.ObjectClass {
		if classes[namespace] == nil {
			classes[namespace] = &admin.ObjectClass{Namespace: namespace, Omitted: omitted}
		}
		return classes[namespace]
	}
	for class := range o.live.Objects {
		if namespace, implemented := manifest.NamespaceOf(o.live, class); implemented {
			classOf(namespace).Class = class
		}
	}
	for _, cell := range cells {
		for _, s := range cell.stored {
			c := classOf(s.Name)
			c.Objects += s.Objects
			c.Bytes += s.Bytes
			c.Alarms += s.Alarms
			c.Removed = cmp.Or(c.Removed, s.Removed)
		}
		for namespace, objects := range cell.active {
			c := classOf(namespace)
			for _, a := range objects {
				c.Sockets += a.Sockets
				if a.Awake {
					c.Awake++
				}
			}
		}
	}
	list := slices.AppendSeq([]*admin.ObjectClass{}, maps.Values(classes))
	slices.SortFunc(list, func(a, b *admin.ObjectClass) int { return strings.Compare(a.Namespace, b.Namespace) })
	return list, err
}

func (api *Objects) listObjects(o objectRequest) (any, error) {
	after := strings.ToLower(o.URL.Query().Get("after"))
	limit, err := o.limit()
	if err != nil {
		return nil, err
	}
	if _, err := objectdb.ParseID(after); err != nil && after != "" {
		return nil, group.Errorf(http.StatusBadRequest, "invalid parameter after: expected the ID of an object")
	}
	onlyActive, err := strconv.ParseBool(cmp.Or(o.URL.Query().Get("active"), "false"))
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid parameter active: expected true or false")
	}
	pages, omitted, err := askCells(api.cellsOf(o), func(key group.Key) (admin.ObjectPage, error) {
		return api.listCell(o, key, after, limit, onlyActive)
	})
	page := admin.JoinObjectPages(pages, limit)
	page.Omitted = omitted
	if err == nil && onlyActive {
		err = api.addStoredFields(o, page.Objects)
	}
	return page, err
}

func (api *Objects) listCell(o objectRequest, key group.Key, after string, limit int, onlyActive bool) (page admin.ObjectPage, err error) {
	if err := api.Store.CheckJurisdiction(key.Jurisdiction()); err != nil {
		return page, err
	}
	byNamespace, err := api.Activity.call(o.Context(), key, listActiveObjects, nil)
	if err != nil {
		return page, err
	}
	active := byNamespace[o.namespace]
	for i, a := range active {
		active[i].ObjectLocation = api.locationOf(objectdb.Owner{Key: key}, a.ID)
		active[i].Reason = "" // only the storage knows it
	}
	if !onlyActive {
		stored, err := api.Store.ListIn(o.Context(), key, o.namespace, after, limit)
		if err != nil && !isNotFound(err) { // a class has no namespace before its first write
			return page, err
		}
		for _, s := range stored.Objects {
			page.Objects = append(page.Objects, api.describeObject(key, s))
		}
		page.Next = stored.Next
	}
	page.Merge(active, after, limit)
	return page, nil
}

func (api *Objects) describeObject(key group.Key, s objectdb.Object) admin.Object {
	return admin.Object{
		ID:             s.ID,
		Name:           s.Name,
		Bytes:          s.Size,
		Created:        s.Created,
		Modified:       s.Modified,
		Alarm:          s.Alarm,
		AlarmRetries:   s.AlarmRetries,
		ObjectLocation: api.locationOf(objectdb.Owner{Key: key, Placement: s.Placement}, s.ID),
	}
}

// addStoredFields completes the descriptions of active objects.
func (api *Objects) addStoredFields(o objectRequest, objects []admin.Object) error {
	lookups, ctx := errgroup.WithContext(o.Context())
	lookups.SetLimit(8)
	for i, active := range objects {
		lookups.Go(func() error {
			id, err := objectdb.ParseID(active.ID)
			if err != nil {
				return err
			}
			ref := objectdb.Ref{Function: o.function, Namespace: o.namespace, ID: id}
			d, err := api.describeActiveObject(ctx, group.Key{Function: o.function, Cell: active.Cell}, ref, active)
			if objectdb.IsElsewhere(err) {
				d, err = objectdb.AtOwner(ctx, api.Store, ref, func(owner objectdb.Owner) (admin.ObjectDetails, error) {
					return api.describeActiveObject(ctx, owner.Key, ref, active)
				})
			}
			objects[i] = d.Object
			return err
		})
	}
	return lookups.Wait()
}

// describeActiveObject adds the stored data, if there is any. An active without an ID means that the object is not active.
func (api *Objects) describeActiveObject(ctx context.Context, key group.Key, ref objectdb.Ref, active admin.Object) (admin.ObjectDetails, error) {
	stored, err := api.Store.InspectIn(ctx, key, ref)
	if isNotFound(err) && active.ID != "" {
		return admin.ObjectDetails{Object: active, Tables: []string{}}, nil
	}
	d := admin.ObjectDetails{
		Object: api.describeObject(key, stored.Object),
		Keys:   stored.Keys,
		Tables: append([]string{}, stored.Tables...),
	}
	d.ObjectActivity, d.Name = active.ObjectActivity, cmp.Or(d.Name, active.Name)
	return d, err
}

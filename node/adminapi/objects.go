package adminapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	defaultObjectPage   = 100
	maxObjectQueryBytes = 1 << 20
)

// Objects inspects, exports, moves and deletes Durable Objects, and controls those that are the instances of Workflows.
type Objects struct {
	*Member

	Changes  *history.Recorder
	Store    *objectdb.Service
	Activity *ObjectActivity
	Service  *object.Service
}

// objectRequest is a request below /v1/objects that this node may handle.
type objectRequest struct {
	*http.Request
	function  string
	live      *perigee.Manifest // empty if the function was removed
	namespace string            // "" if the route has no class

	jurisdiction objectid.Jurisdiction // the parameter of that name
}

// objectRoute returns a handler that checks the residency and finds the class. Names of objects are data too, so even
// lists obey the residency. A result that is a reader is a SQLite file.
func (api *Objects) objectRoute(serve func(objectRequest) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
		o := objectRequest{
			Request:  r.WithContext(r.Context()),
			function: r.PathValue("function"),
			live:     new(perigee.Manifest),
		}
		o.Body = io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(restoreUploadTimeout)))
		if fn := api.View().Desired.Functions[o.function]; fn != nil {
			o.live = &fn.Live.Manifest
		}
		var result any
		err := api.checkDatabaseAccess(r)
		if err == nil {
			o.jurisdiction, err = api.checkJurisdiction(r)
		}
		if class := r.PathValue("class"); err == nil && class != "" {
			o.namespace, err = api.findNamespace(o, class)
		}
		if err == nil {
			result, err = serve(o)
		}
		file, isFile := result.(io.ReadCloser)
		switch {
		case err != nil:
			writeDatabaseError(w, err)
		case !isFile:
			peercall.WriteJSON(w, http.StatusOK, result)
		default:
			defer file.Close()
			w.Header().Set("Content-Type", "application/vnd.sqlite3")
			if _, err := io.Copy(peercall.PacedWriter(w), file); err != nil { // the client must not mistake a partial export for a complete one
				api.Log.Warn("failed to export an object", "function", o.function, "err", err)
				panic(http.ErrAbortHandler)
			}
		}
	}
}

// checkJurisdiction returns the jurisdiction that a request names, if this node is within it.
func (api *Objects) checkJurisdiction(r *http.Request) (objectid.Jurisdiction, error) {
	j, err := objectid.ParseJurisdiction(r.URL.Query().Get("jurisdiction"))
	if err != nil {
		return j, group.Errorf(http.StatusBadRequest, "%v", err)
	}
	return j, api.Store.CheckJurisdiction(j)
}

// findNamespace accepts a class of the live revision, or else a namespace.
func (api *Objects) findNamespace(o objectRequest, class string) (string, error) {
	if namespace, ok := manifest.NamespaceOf(o.live, class); ok {
		return namespace, nil
	}
	if _, ok := manifest.ClassOf(o.live, class); ok {
		return class, nil
	}
	if owner := o.live.Objects[class].Function; owner != "" {
		return "", group.Errorf(http.StatusConflict, "the class %s belongs to %s: name that function instead", class, owner)
	}
	stored, omitted, err := askCells(api.cellsOf(o), func(key group.Key) ([]objectdb.Namespace, error) {
		return api.Store.NamespacesIn(o.Context(), key)
	})
	switch {
	case err != nil || slices.ContainsFunc(slices.Concat(stored...), func(s objectdb.Namespace) bool { return s.Name == class }):
		return class, err
	case len(omitted) > 0:
		return "", group.Errorf(http.StatusServiceUnavailable, "%s implements no class %.80q, and cell %d cannot say whether it stores one: %s", o.function, class, omitted[0].Cell, omitted[0].Reason)
	}
	return "", group.Errorf(http.StatusNotFound, "%s has no Durable Object class %.80q: `perigee objects ls %[1]s` lists them", o.function, class)
}

func (o objectRequest) limit() (int, error) {
	limit, err := strconv.Atoi(cmp.Or(o.URL.Query().Get("limit"), strconv.Itoa(defaultObjectPage)))
	if err != nil || limit < 1 || limit > admin.MaxObjectPage {
		return 0, group.Errorf(http.StatusBadRequest, "invalid parameter limit: expected a number from 1 to %d", admin.MaxObjectPage)
	}
	return limit, nil
}

// ref returns the object that the request names. The checksum tells an ID from a name that is a hexadecimal hash.
func (o objectRequest) ref() (objectdb.Ref, error) {
	query := o.URL.Query()
	if !query.Has("object") {
		return objectdb.Ref{}, group.Errorf(http.StatusBadRequest, "the parameter object is missing: give an ID or a name")
	}
	id, err := objectid.Parse(o.namespace, query.Get("object"))
	if err != nil {
		id = objectid.FromName(o.namespace, query.Get("object"), o.jurisdiction)
	}
	return objectdb.Ref{Function: o.function, Namespace: o.namespace, ID: id}, nil
}

func isNotFound(err error) bool { return hasStatus(err, http.StatusNotFound) }

func hasStatus(err error, status int) bool {
	e, ok := errors.AsType[*group.StatusError](err)
	return ok && e.Status == status
}

// oneObjectRoute is objectRoute for the routes that take the parameter object.
func (api *Objects) oneObjectRoute(serve func(objectRequest, objectdb.Ref) (any, error)) http.HandlerFunc {
	return api.objectRoute(func(o objectRequest) (any, error) {
		ref, err := o.ref()
		if err != nil {
			return nil, err
		}
		result, err := serve(o, ref)
		if isNotFound(err) {
			err = group.Errorf(http.StatusNotFound, "%s has stored nothing for a %s with the ID or name %.100q: `perigee objects ls %[1]s %[2]s` lists the objects",
				o.function, o.PathValue("class"), o.URL.Query().Get("object"))
		}
		return result, err
	})
}

func (api *Objects) showObject(o objectRequest, ref objectdb.Ref) (any, error) {
	return objectdb.AtOwner(o.Context(), api.Store, ref, func(owner objectdb.Owner) (admin.ObjectDetails, error) {
		return api.describeAtOwner(o.Context(), owner, ref)
	})
}

func (api *Objects) describeAtOwner(ctx context.Context, owner objectdb.Owner, ref objectdb.Ref) (admin.ObjectDetails, error) {
	all, err := api.Activity.call(ctx, owner.Key, listActiveObjects, nil)
	if err != nil {
		return admin.ObjectDetails{}, err
	}
	var active admin.Object
	id := objectid.ID(ref.ID).String()
	if i := slices.IndexFunc(all[ref.Namespace], func(a admin.Object) bool { return a.ID == id }); i >= 0 {
		active = all[ref.Namespace][i]
	}
	d, err := api.describeActiveObject(ctx, owner.Key, ref, active)
	d.ObjectLocation = api.locationOf(owner, id)
	return d, err
}

func (api *Objects) listObjectKeys(o objectRequest, ref objectdb.Ref) (any, error) {
	limit, err := o.limit()
	if err != nil {
		return nil, err
	}
	stored, err := api.Store.Keys(o.Context(), ref, o.URL.Query().Get("prefix"), o.URL.Query().Get("after"), limit)
	page := admin.ObjectKeyPage{Keys: []admin.ObjectKey{}, Next: stored.Next}
	for _, e := range stored.Entries {
		page.Keys = append(page.Keys, admin.ObjectKey{Key: e.Key, Bytes: e.Size, Value: e.Value})
	}
	return page, err
}

func (api *Objects) queryObject(o objectRequest, ref objectdb.Ref) (any, error) {
	sql, err := io.ReadAll(http.MaxBytesReader(nil, o.Body, maxObjectQueryBytes))
	if err != nil {
		return nil, err
	}
	return api.Store.Query(o.Context(), ref, string(sql))
}

func (api *Objects) exportObject(o objectRequest, ref objectdb.Ref) (any, error) {
	return api.Store.Export(o.Context(), ref)
}

func (api *Objects) deleteObject(o objectRequest, ref objectdb.Ref) (any, error) {
	if name, ok := perigee.WorkflowOfClass(o.namespace); ok {
		return nil, group.Errorf(http.StatusConflict, "%s holds the instances of a Workflow, whose list would keep this one: use `perigee workflow rm %s %s ID`", o.namespace, o.function, name)
	}

	if err := o.checkNotTenants(); err != nil {
		return nil, err
	}

	err := api.Store.Delete(o.Context(), ref)
	if err == nil || isNotFound(err) { // an object that hibernates has only its sockets
		reset, errReset := objectdb.AtOwner(o.Context(), api.Store, ref, func(owner objectdb.Owner) (bool, error) {
			return api.Activity.resetObject(o.Context(), owner.Key, ref)
		})
		if reset || errReset != nil {
			err = errReset
		}
	}
	return api.recordObjectCommand(o, admin.ActionObjectDelete, err)
}

func (api *Objects) dropObjects(o objectRequest) (any, error) {
	o.namespace = o.PathValue("class") // a new class may have the name of a deleted one's namespace

	// `perigee rm --data` also drops the catalog.
	if err := o.checkNotTenants(); err != nil && api.View().Desired.Functions[o.function] != nil {
		return nil, err
	}
	if class, inUse := manifest.ClassOf(o.live, o.namespace); inUse {
		return nil, group.Errorf(http.StatusConflict, "the namespace %s is in use: first deploy %s with a migration that deletes the class %s", o.namespace, o.function, class)
	}
	return api.recordObjectCommand(o, admin.ActionObjectsDrop, api.Store.DropNamespace(o.Context(), o.function, o.namespace))
}

func (api *Objects) importObjects(o objectRequest) (any, error) {
	if err := o.checkNotTenants(); err != nil {
		return nil, err
	}

	count, err := api.Store.ImportNamespace(o.Context(), o.function, o.namespace, o.Body)
	_, err = api.recordObjectCommand(o, admin.ActionObjectsImport, err)
	return map[string]int{"objects": count}, err
}

// checkNotTenants refuses to add or delete the databases of tenants behind the back of their catalog.
func (o objectRequest) checkNotTenants() error {
	if stored, ok := perigee.TenantsOfNamespace(o.namespace); ok {
		return group.Errorf(http.StatusConflict, "%s holds the databases of tenants, which a catalog lists: use `perigee sql` with the database %s/TENANT", o.namespace, stored)
	}
	return nil
}

// recordObjectCommand adds a successful command to the history. That reaches all nodes, so it names no object.
func (api *Objects) recordObjectCommand(o objectRequest, action admin.Action, err error) (any, error) {
	if err == nil {
		api.Changes.RecordStateCommand(access.CallerKey(o.Request), admin.Change{
			Action:   action,
			Function: o.function,
			Target:   o.PathValue("class"),
		})
	}
	return struct{}{}, err
}

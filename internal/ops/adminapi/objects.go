package adminapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
	"github.com/perigee-edge/perigee/internal/ops/access"
	"github.com/perigee-edge/perigee/internal/ops/history"
	"github.com/perigee-edge/perigee/internal/ops/objectapi"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

const (
	defaultObjectPage   = 100
	maxObjectQueryBytes = 1 << 20
)

// Objects inspects, exports and deletes Durable Objects.
type Objects struct {
	*Member

	Changes  *history.Recorder
	Store    *objectdb.Service
	Activity *ObjectActivity
}

// objectRequest is a request below /v1/objects that this node may handle.
type objectRequest struct {
	*http.Request
	function  string
	live      *perigee.Manifest // empty if the function was removed
	namespace string            // "" if the route has no class
}

// objectRoute returns a handler that checks the residency and finds the class. Names of objects are data too, so even
// lists obey the residency. A result that is a reader is a SQLite file.
func (api *Objects) objectRoute(serve func(objectRequest) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
		o := objectRequest{Request: r.WithContext(r.Context()), function: r.PathValue("function"), live: new(perigee.Manifest)}
		o.Body = io.NopCloser(control.PacedReader(w, r, time.Now().Add(restoreUploadTimeout)))
		if fn := api.View().Desired.Functions[o.function]; fn != nil {
			o.live = &fn.Live.Manifest
		}
		var result any
		err := api.checkDatabaseAccess(r)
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
			control.WriteJSON(w, http.StatusOK, result)
		default:
			defer file.Close()
			w.Header().Set("Content-Type", "application/vnd.sqlite3")
			if _, err := io.Copy(control.PacedWriter(w), file); err != nil { // the client must not mistake a partial export for a complete one
				api.Log.Warn("failed to export an object", "function", o.function, "err", err)
				panic(http.ErrAbortHandler)
			}
		}
	}
}

// findNamespace accepts a class of the live revision, or else a namespace.
func (api *Objects) findNamespace(o objectRequest, class string) (string, error) {
	if namespace, ok := objectaccess.Namespace(o.live, class); ok {
		return namespace, nil
	}
	if _, ok := objectaccess.Class(o.live, class); ok {
		return class, nil
	}
	if owner := o.live.Objects[class].Function; owner != "" {
		return "", group.Errorf(http.StatusConflict, "the class %s belongs to %s: name that function instead", class, owner)
	}
	stored, err := api.storedNamespaces(o)
	if err == nil && !slices.ContainsFunc(stored, func(s objectdb.Namespace) bool { return s.Name == class }) {
		err = group.Errorf(http.StatusNotFound, "%s has no Durable Object class %.80q: `perigee objects ls %[1]s` lists them", o.function, class)
	}
	return class, err
}

func (api *Objects) storedNamespaces(o objectRequest) ([]objectdb.Namespace, error) {
	if h, _ := state.Home(api.View(), o.function); h == nil && !o.live.HasObjects() {
		return nil, nil
	}
	return api.Store.Namespaces(o.Context(), o.function)
}

func (api *Objects) listObjectClasses(o objectRequest) (any, error) {
	stored, err := api.storedNamespaces(o)
	var active map[string][]objectapi.Object
	if err == nil && o.live.HasObjects() {
		active, err = api.Activity.activeObjects(o.Context(), o.function)
	}
	classes := map[string]objectapi.Class{}
	for _, s := range stored {
		classes[s.Name] = objectapi.Class{Namespace: s.Name, Objects: s.Objects, Bytes: s.Bytes, Alarms: s.Alarms, Removed: s.Removed}
	}
	for class := range o.live.Objects {
		namespace, implemented := objectaccess.Namespace(o.live, class)
		if !implemented {
			continue
		}
		c := classes[namespace]
		c.Class, c.Namespace = class, namespace
		for _, a := range active[namespace] {
			if c.Sockets += a.Sockets; a.Awake {
				c.Awake++
			}
		}
		classes[namespace] = c
	}
	list := slices.AppendSeq([]objectapi.Class{}, maps.Values(classes))
	slices.SortFunc(list, func(a, b objectapi.Class) int { return strings.Compare(a.Namespace, b.Namespace) })
	return list, err
}

func (o objectRequest) limit() (int, error) {
	limit, err := strconv.Atoi(cmp.Or(o.URL.Query().Get("limit"), strconv.Itoa(defaultObjectPage)))
	if err != nil || limit < 1 || limit > objectapi.MaxPage {
		return 0, group.Errorf(http.StatusBadRequest, "invalid parameter limit: expected a number from 1 to %d", objectapi.MaxPage)
	}
	return limit, nil
}

// ref returns the object that the request names. The checksum tells an ID from a name that is a hexadecimal hash.
func (o objectRequest) ref() (objectdb.Ref, error) {
	query := o.URL.Query()
	jurisdiction, err := objectid.ParseJurisdiction(query.Get("jurisdiction"))
	if err != nil {
		return objectdb.Ref{}, group.Errorf(http.StatusBadRequest, "%v", err)
	} else if !query.Has("object") {
		return objectdb.Ref{}, group.Errorf(http.StatusBadRequest, "the parameter object is missing: give an ID or a name")
	}
	id, err := objectid.Parse(o.namespace, query.Get("object"))
	if err != nil {
		id = objectid.FromName(o.namespace, query.Get("object"), jurisdiction)
	}
	return objectdb.Ref{Function: o.function, Namespace: o.namespace, ID: id}, nil
}

func isNotFound(err error) bool {
	e, ok := errors.AsType[*group.StatusError](err)
	return ok && e.Status == http.StatusNotFound
}

func describeObject(s objectdb.Object) objectapi.Object {
	return objectapi.Object{ID: s.ID, Name: s.Name, Bytes: s.Size, Created: s.Created, Modified: s.Modified, Alarm: s.Alarm, AlarmRetries: s.AlarmRetries}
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
	active, err := api.Activity.activeObjects(o.Context(), o.function)
	if err != nil {
		return nil, err
	}
	page := objectapi.Page{Objects: []objectapi.Object{}}
	if onlyActive {
		page.Merge(active[o.namespace], after, limit)
		return page, api.addStoredFields(o, page.Objects)
	}
	stored, err := api.Store.List(o.Context(), o.function, o.namespace, after, limit)
	if err != nil && !isNotFound(err) { // a class has no namespace before its first write
		return nil, err
	}
	for _, s := range stored.Objects {
		page.Objects = append(page.Objects, describeObject(s))
	}
	page.Next = stored.Next
	page.Merge(active[o.namespace], after, limit)
	return page, nil
}

// addStoredFields completes the descriptions of active objects.
func (api *Objects) addStoredFields(o objectRequest, objects []objectapi.Object) error {
	lookups, ctx := errgroup.WithContext(o.Context())
	lookups.SetLimit(8)
	for i, active := range objects {
		lookups.Go(func() error {
			id, err := objectdb.ParseID(active.ID)
			if err != nil {
				return err
			}
			d, err := api.describeActiveObject(ctx, objectdb.Ref{Function: o.function, Namespace: o.namespace, ID: id}, active)
			objects[i] = d.Object
			return err
		})
	}
	return lookups.Wait()
}

// describeActiveObject adds the stored data, if there is any. An active without an ID means that the object is not active.
func (api *Objects) describeActiveObject(ctx context.Context, ref objectdb.Ref, active objectapi.Object) (objectapi.Details, error) {
	stored, err := api.Store.Inspect(ctx, ref)
	if isNotFound(err) && active.ID != "" {
		return objectapi.Details{Object: active, Tables: []string{}}, nil
	}
	d := objectapi.Details{Object: describeObject(stored.Object), Keys: stored.Keys, Tables: append([]string{}, stored.Tables...)}
	d.Activity, d.Name = active.Activity, cmp.Or(d.Name, active.Name)
	return d, err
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
	all, err := api.Activity.activeObjects(o.Context(), o.function)
	if err != nil {
		return nil, err
	}
	var active objectapi.Object
	id := objectid.ID(ref.ID).String()
	if i := slices.IndexFunc(all[o.namespace], func(a objectapi.Object) bool { return a.ID == id }); i >= 0 {
		active = all[o.namespace][i]
	}
	return api.describeActiveObject(o.Context(), ref, active)
}

func (api *Objects) listObjectKeys(o objectRequest, ref objectdb.Ref) (any, error) {
	limit, err := o.limit()
	if err != nil {
		return nil, err
	}
	stored, err := api.Store.Keys(o.Context(), ref, o.URL.Query().Get("prefix"), o.URL.Query().Get("after"), limit)
	page := objectapi.KeyPage{Keys: []objectapi.Key{}, Next: stored.Next}
	for _, e := range stored.Entries {
		page.Keys = append(page.Keys, objectapi.Key{Key: e.Key, Bytes: e.Size, Value: e.Value})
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
	err := api.Store.Delete(o.Context(), ref)
	if err == nil || isNotFound(err) { // an object that hibernates has only its sockets
		if reset, errReset := api.Activity.resetObject(o.Context(), ref); reset || errReset != nil {
			err = errReset
		}
	}
	return api.recordObjectCommand(o, admin.ActionObjectDelete, err)
}

func (api *Objects) dropObjects(o objectRequest) (any, error) {
	o.namespace = o.PathValue("class") // a new class may have the name of a deleted one's namespace
	if class, inUse := objectaccess.Class(o.live, o.namespace); inUse {
		return nil, group.Errorf(http.StatusConflict, "the namespace %s is in use: first deploy %s with a migration that deletes the class %s", o.namespace, o.function, class)
	}
	return api.recordObjectCommand(o, admin.ActionObjectsDrop, api.Store.DropNamespace(o.Context(), o.function, o.namespace))
}

func (api *Objects) importObjects(o objectRequest) (any, error) {
	count, err := api.Store.ImportNamespace(o.Context(), o.function, o.namespace, o.Body)
	_, err = api.recordObjectCommand(o, admin.ActionObjectsImport, err)
	return map[string]int{"objects": count}, err
}

// recordObjectCommand adds a successful command to the history. That reaches all nodes, so it names no object.
func (api *Objects) recordObjectCommand(o objectRequest, action admin.Action, err error) (any, error) {
	if err == nil {
		api.Changes.RecordStateCommand(access.CallerKey(o.Request), admin.Change{Action: action, Function: o.function, Target: o.PathValue("class")})
	}
	return struct{}{}, err
}

package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/internal/ops/objectapi"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/node/object"
)

// The calls of ObjectActivity.
const (
	listActiveObjects = "list"
	resetActiveObject = "reset" // takes the parameters namespace and id
)

// ObjectActivity lets any allowed node reach the instances and sockets of objects, which only the primary knows.
type ObjectActivity struct {
	groups  *group.Service
	objects *object.Service
	kind    *group.Kind
}

// RegisterObjectActivity must be called before groups registers its routes.
func RegisterObjectActivity(groups *group.Service, objects *object.Service) *ObjectActivity {
	oa := &ObjectActivity{groups: groups, objects: objects}
	oa.kind = &group.Kind{
		PeerPath: "/object-activity", ProcessPath: "/object-activity",
		NewFeatures: group.NewFeature("Durable Objects"),
		Decode: func(function, name string, r *http.Request) (*group.Call, error) {
			return oa.newCall(function, name, r), nil
		},
		Serve: oa.serve,
	}
	groups.Register(oa.kind)
	return oa
}

func (oa *ObjectActivity) newCall(function, name string, r *http.Request) *group.Call {
	return &group.Call{Kind: oa.kind, Function: function, Name: name, Request: r, Repeatable: true, ReadOnly: true}
}

func (oa *ObjectActivity) serve(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	if err := g.Barrier(ctx); err != nil {
		return nil, err
	}
	query, byNamespace := call.Request.URL.Query(), map[string][]objectapi.Object{}
	for _, a := range oa.objects.Active(call.Function) {
		id := objectid.ID(a.ID).String()
		if call.Name == resetActiveObject {
			if a.Namespace != query.Get("namespace") || id != query.Get("id") {
				continue
			}
			oa.objects.Reset(call.Function, a.Namespace, a.ID)
		}
		byNamespace[a.Namespace] = append(byNamespace[a.Namespace], objectapi.Object{
			ID: id, Name: a.Name, Activity: objectapi.Activity{Awake: a.Awake, Sockets: a.Sockets, Calls: a.Calls, MemoryBytes: a.MemoryBytes},
		})
	}
	return group.RespondJSON(call.Request, byNamespace)
}

// activeObjects returns the objects of a function that are awake or have sockets, by namespace.
func (oa *ObjectActivity) activeObjects(ctx context.Context, function string) (map[string][]objectapi.Object, error) {
	return oa.call(ctx, function, listActiveObjects, nil)
}

// resetObject ends an object's instance and closes its sockets. It reports whether the object had any.
func (oa *ObjectActivity) resetObject(ctx context.Context, ref objectdb.Ref) (bool, error) {
	reset, err := oa.call(ctx, ref.Function, resetActiveObject, url.Values{"namespace": {ref.Namespace}, "id": {objectid.ID(ref.ID).String()}})
	return len(reset) > 0, err
}

// call returns the objects that a call concerns, by namespace.
func (oa *ObjectActivity) call(ctx context.Context, function, name string, query url.Values) (byNamespace map[string][]objectapi.Object, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := oa.groups.Route(oa.newCall(function, name, r))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, group.ResponseError(resp)
	}
	if err := json.NewDecoder(resp.Body).Decode(&byNamespace); err != nil {
		return nil, fmt.Errorf("list the active objects of %s: %w", function, err)
	}
	return byNamespace, nil
}

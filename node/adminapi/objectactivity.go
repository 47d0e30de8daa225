package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
)

// The calls of ObjectActivity.
const (
	listActiveObjects  = "list"
	resetActiveObject  = "reset" // takes the parameters namespace and id
	countActiveObjects = "count" // like list, but without IDs and names, so that the result may leave a jurisdiction
	moveObject         = "move"  // takes a moveRequest as the parameter move
)

// ObjectActivity lets any allowed node reach the instances and sockets of objects, which only the leader of their cell knows.
type ObjectActivity struct {
	groups  *group.Service
	objects *object.Service
	kind    *group.Kind
}

// RegisterObjectActivity must be called before groups registers its routes.
func RegisterObjectActivity(groups *group.Service, objects *object.Service) *ObjectActivity {
	oa := &ObjectActivity{groups: groups, objects: objects}
	oa.kind = &group.Kind{
		PeerPath:    "/object-activity",
		ProcessPath: "/object-activity",
		Decode: func(function, name string, r *http.Request) (*group.Call, error) {
			return oa.newCall(group.Main(function), name, r), nil
		},
		Serve:    oa.serve,
		Confined: func(name string) bool { return name != countActiveObjects },
		InCells:  true,
	}
	groups.Register(oa.kind)
	return oa
}

func (oa *ObjectActivity) newCall(key group.Key, name string, r *http.Request) *group.Call {
	return &group.Call{
		Kind:       oa.kind,
		Function:   key.Function,
		Cell:       key.Cell,
		Name:       name,
		Request:    r,
		Repeatable: true,
		ReadOnly:   true,
	}
}

func (oa *ObjectActivity) serve(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	if err := g.Barrier(ctx); err != nil {
		return nil, err
	}
	if call.Name == moveObject {
		return oa.serveMove(call)
	}
	query, byNamespace := call.Request.URL.Query(), map[string][]admin.Object{}
	for _, a := range oa.objects.Active(call.Function) {
		id := objectid.ID(a.ID).String()
		switch {
		case a.Cell != call.Cell:
			continue
		case call.Name == countActiveObjects:
			id, a.Name = "", ""
		case call.Name == resetActiveObject:
			if a.Namespace != query.Get("namespace") || id != query.Get("id") {
				continue
			}
			oa.objects.Reset(call.Function, a.Namespace, a.ID)
		}
		byNamespace[a.Namespace] = append(byNamespace[a.Namespace], admin.Object{
			ID:             id,
			Name:           a.Name,
			ObjectActivity: admin.ObjectActivity{Awake: a.Awake, Sockets: a.Sockets, Calls: a.Calls, MemoryBytes: a.MemoryBytes},
		})
	}
	return group.RespondJSON(call.Request, byNamespace)
}

// resetObject ends an object's instance and closes its sockets. It reports whether the object had any.
func (oa *ObjectActivity) resetObject(ctx context.Context, key group.Key, ref objectdb.Ref) (bool, error) {
	reset, err := oa.call(ctx, key, resetActiveObject, url.Values{"namespace": {ref.Namespace}, "id": {objectid.ID(ref.ID).String()}})
	return len(reset) > 0, err
}

// call returns the objects of a cell that a call concerns and that are awake or have sockets, by namespace.
func (oa *ObjectActivity) call(ctx context.Context, key group.Key, name string, query url.Values) (byNamespace map[string][]admin.Object, err error) {
	err = oa.send(ctx, key, name, query, &byNamespace)
	return byNamespace, err
}

func (oa *ObjectActivity) send(ctx context.Context, key group.Key, name string, query url.Values, result any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	body, err := group.SuccessfulBody(oa.groups.Route(oa.newCall(key, name, r)))
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(body).Decode(result); err != nil {
		return fmt.Errorf("read the response of the leader of %s: %w", key, err)
	}
	return nil
}

package worker

import (
	"context"
	"encoding/json"
	"io/fs"
	"net/url"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime/container/process"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// attributeCalls completes the Spec of a program on V8, whose calls name their requests and may go to Durable Objects.
func attributeCalls(spec *process.Spec, g *guestSpec) {
	files, _ := fs.Sub(g.Program.Files, engine.V8Dir) // the name is valid
	mapPositions := engine.SourceMapper(files)
	spec.Attribution = &process.Attribution{Translate: func(line string) string { return workerd.WithAdvice(mapPositions(line)) }}
	spec.Attribution.IsCacheEmpty = g.isCacheEmpty

	objects, classes := g.Objects, g.rev.Manifest.Objects
	if objects == nil {
		return
	}
	bridge := mailbox.NewBridge(objects, spec.Outbound)
	spec.Outbound, spec.Attribution.Join = bridge, bridge.Join

	// The script knows the namespaces of its own classes, so most programs need no description.
	settings, _ := engine.ReadV8Settings(g.Program.Files) // workerdFiles reports the error
	var described []string
	for key, class := range classes {
		if !class.Deleted && (settings.UniqueIDs || class.Function != "") {
			described = append(described, key)
		}
	}
	if len(described) == 0 {
		return
	}

	spec.Attribution.Describe = func(ctx context.Context) string {
		descriptions := map[string]classDescription{}
		for _, key := range described {
			descriptions[key] = describeClass(ctx, objects, key, settings.UniqueIDs)
		}
		text, _ := json.Marshal(descriptions) // these types always encode
		return url.PathEscape(string(text))
	}
}

// classDescription lets a request on V8 make the IDs of objects without asking the node (js/v8/object-ids.ts).
type classDescription struct {
	Namespace string                       `json:"namespace"`
	Cells     [objectid.FedRAMP + 1]uint16 `json:"cells,omitzero"` // the directory near the client, by jurisdiction
	Error     string                       `json:"error,omitempty"`
}

func describeClass(ctx context.Context, objects mailbox.Objects, key string, withCells bool) classDescription {
	namespace, err := objects.Namespace(key)
	if err != nil {
		return classDescription{Error: err.Error()}
	}
	d := classDescription{Namespace: namespace}
	if !withCells {
		return d
	}

	for jurisdiction := range objectid.FedRAMP + 1 {
		// After an error the cell is 0, with which an ID works too.
		sample, _ := objects.LocalizeID(ctx, key, objectid.New(namespace, jurisdiction).String())
		id, _ := objectid.Decode(sample)
		d.Cells[jurisdiction] = id.Cell()
	}
	return d
}

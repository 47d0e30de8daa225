package project

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestObjectClassesOfWranglerAndOfTheManifest(t *testing.T) {
	bindings := func(list string) string { return `"durable_objects": {"bindings": [` + list + `]}` }
	migrations := func(list string) string { return `"migrations": [` + list + `]` }
	const newA, renameAB, deleteA = `{"tag": "1", "new_sqlite_classes": ["A"]}`, `{"tag": "2", "renamed_classes": [{"from": "A", "to": "B"}]}`, `{"tag": "3", "deleted_classes": ["A"]}`
	bindA, borrow := bindings(`{"name": "X", "class_name": "A"}`), bindings(`{"name": "X", "class_name": "A", "script_name": "Chat_App"}`)
	staging, preview := perigee.Environment{Name: "staging"}, perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "x"}
	for _, tt := range []struct {
		wrangler, manifest string
		environment        perigee.Environment
		want               string // the classes, or a part of the error
	}{
		{wrangler: bindA + "," + migrations(newA), want: `{"A":{"bindings":["X"]}}`},
		{wrangler: bindA, want: `{"A":{"bindings":["X"]}}`},
		{wrangler: migrations(newA + "," + renameAB), want: `{"B":{"namespace":"A"}}`},
		{wrangler: migrations(renameAB), want: `{"B":{"namespace":"A"}}`},
		{wrangler: migrations(newA + "," + renameAB + "," + newA), want: `{"A":{"namespace":"A~2"},"B":{"namespace":"A"}}`},
		{wrangler: migrations(newA + "," + deleteA), want: `{"A":{"deleted":true}}`},
		{wrangler: bindA + "," + migrations(newA+","+deleteA+","+newA), want: `{"A":{"bindings":["X"],"namespace":"A~2"},"A~1":{"namespace":"A","deleted":true}}`},
		{wrangler: migrations(`{"new_classes": ["A", "B"]}, {"renamed_classes": [{"from": "A", "to": "B"}, {"from": "B", "to": "A"}]}`), want: `{"A":{"namespace":"B"},"B":{"namespace":"A"}}`},
		{wrangler: migrations(newA + "," + newA), want: "two classes have the name A"},
		{wrangler: migrations(newA + "," + renameAB + "," + deleteA), want: "which no longer exists"},
		{wrangler: bindA + "," + migrations(newA+","+renameAB), want: "a migration has deleted or renamed"},
		{wrangler: migrations(`{"transferred_classes": [{"from": "A", "from_script": "s", "to": "B"}]}`), want: "bind the class in its original Worker"},
		{wrangler: bindings(`{"name": "X"}`), want: "needs a name and a class_name"},
		{wrangler: bindA + `, "vars": {"X": ""}`, want: "env.X is already defined"},
		{wrangler: bindA + "," + migrations(newA), manifest: "wrangler.ignore = ['X']", want: "null"},
		{wrangler: bindA, manifest: "[objects.A]\nnamespace = 'Old'\nallowed_functions = ['web']", want: `{"A":{"bindings":["X"],"namespace":"Old","allowed_functions":["web"]}}`},
		{wrangler: bindA, manifest: "objects.A.allowed_functions = ['web']", environment: staging, want: `"allowed_functions":["web-staging"]`},
		{wrangler: bindA, manifest: "objects.B.namespace = 'A'", want: "has the namespace \"A\" too"},
		{wrangler: bindA, manifest: "objects.A.deleted = true", want: "is deleted, but has the binding"},
		{wrangler: bindings(`{"name": "X", "class_name": "A", "script_name": "shop"}`), environment: preview, want: `{"A":{"bindings":["X"]}}`},
		{wrangler: borrow, want: `{"chat-app.A":{"bindings":["X"],"function":"chat-app"}}`},
		{wrangler: borrow, environment: staging, want: `"function":"chat-app-staging"`},
		{wrangler: `"env": {"staging": {` + borrow + "}}", environment: staging, want: `"function":"chat-app"}`},
		{wrangler: bindA + "," + migrations(newA+","+renameAB+","+newA) + `, "env": {"staging": {}}`, environment: staging, want: `{"A":{"namespace":"A~2"},"B":{"namespace":"A"}}`},
		{wrangler: bindA, manifest: "source = 'a.py'\n[objects.A]", want: "only JavaScript and TypeScript"},
		{wrangler: bindA, manifest: "name = 'a'\nwasm = 'a.wasm'\n[objects.A]", want: "only JavaScript and TypeScript"},
	} {
		project := files{"wrangler.json": `{"name": "shop", "main": "a.js", ` + tt.wrangler + "}", "a.js": "", "a.py": "", "perigee.toml": tt.manifest}
		var got string
		if p, err := Load(project.write(t), Options{Environment: tt.environment}); err != nil {
			got = err.Error()
		} else {
			classes, _ := json.Marshal(p.Manifest.Objects)
			got = string(classes)
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s with %q in %v: %s, want %s", tt.wrangler, tt.manifest, tt.environment, got, tt.want)
		}
	}
}

func TestObjectsArePlacedUnlessTheManifestSaysOtherwise(t *testing.T) {
	for _, tt := range []struct {
		manifest string
		want     bool
		refusal  string
	}{
		{want: true},
		{manifest: "object_placement = 'users'", want: true},
		{manifest: "object_placement = 'primary'"},
		{manifest: "replication = 'async'"},
		{manifest: "object_placement = 'users'\nreplication = 'async'", refusal: "remove one of the two keys"},
		{manifest: "object_placement = 'users'\nwrangler.ignore = ['X']", refusal: "implements no Durable Object class"},
		{manifest: "object_placement = 'near'", refusal: "users"},
	} {
		project := files{
			"wrangler.json": `{"name": "shop", "main": "a.js", "durable_objects": {"bindings": [{"name": "X", "class_name": "A"}]}}`,
			"a.js":          "",
			"perigee.toml":  tt.manifest,
		}
		p, err := Load(project.write(t), Options{})
		switch {
		case (err != nil) != (tt.refusal != ""), err != nil && !strings.Contains(err.Error(), tt.refusal):
			t.Errorf("%+v: %v", tt, err)
		case err == nil && p.Manifest.PlacesObjects() != tt.want:
			t.Errorf("%+v: got %t", tt, !tt.want)
		}
	}
}

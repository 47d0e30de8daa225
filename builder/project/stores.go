package project

import (
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// storeBindings has the type of binding for each kind of store that is on env by default.
var storeBindings = map[*manifest.StoreKind]string{manifest.Bucket: bindKV, manifest.SQL: bindD1, manifest.Blob: bindR2}

// bindStores puts the stores that have no binding yet on env. bind adds a binding under the conventional name.
func (p *Project) bindStores(bind func(kind, name, resource string)) {
	for _, s := range manifest.Stores(p.Manifest) {
		kind := storeBindings[s.Kind]
		if s.Kind == manifest.SQL && p.Manifest.SQL[s.Name].Many {
			kind = bindDatabases
		}

		switch {
		case kind == "":
		case s.Binding == "":
			bind(kind, s.Name, s.Name)
		case p.bindingByName(s.Binding).Name == "" && !p.hasVariable(s.Binding):
			p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: s.Binding, Type: kind, Resource: s.Name})
		case p.bindingByName(s.Binding).Type != kind && !source.IsPython(p.Manifest.Source):
			p.lacksPart("env.%s is already defined, so it cannot be the binding of the %s too: rename one of them", s.Binding, s)
		}
	}
}

// storeWithBinding returns the name of the store whose table sets a binding, or "".
func (p *Project) storeWithBinding(kind *manifest.StoreKind, binding string) string {
	for _, s := range kind.All(p.Manifest) {
		if s.Binding == binding {
			return s.Name
		}
	}
	return ""
}

// hasOwnResourceIDs reports whether the IDs in the Wrangler file are meant for this environment. Those at the top level are
// production's.
func (p *Project) hasOwnResourceIDs() bool {
	e := p.options.Environment
	return e.Name == "" || (p.Manifest.Wrangler.Environment != "" && !e.IsPreview())
}

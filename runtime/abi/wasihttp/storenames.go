package wasihttp

import (
	"strings"

	"github.com/perigee-edge/perigee"
)

// StoreNames maps the labels by which a component opens its stores to their names in the manifest.
type StoreNames struct {
	Buckets   map[string]string // a bucket's own name works without an entry
	Databases map[string]string
}

// StoreNamesOf lets a component open each store of a manifest by its name or by its binding.
func StoreNamesOf(m *perigee.Manifest) StoreNames {
	return StoreNames{
		Buckets:   namesByLabel(m.State, func(b perigee.Bucket) string { return b.Binding }),
		Databases: namesByLabel(m.SQL, func(d perigee.Database) string { return d.Binding }),
	}
}

// database returns the start of the host for a label, which is LABEL/TENANT for the database of a tenant.
func (n StoreNames) database(label string) (string, bool) {
	if name, ok := n.Databases[label]; ok {
		return name, true
	}
	label, tenant, _ := strings.Cut(label, "/")
	name, ok := n.Databases[label]
	return tenant + "." + name, ok && perigee.CheckTenantName(tenant) == nil
}

func namesByLabel[S any](stores map[string]S, bindingOf func(S) string) map[string]string {
	names := map[string]string{}
	for name, store := range stores {
		if binding := bindingOf(store); binding != "" {
			names[binding] = name
		}
	}
	for name := range stores { // a name takes precedence over another store's binding
		names[name] = name
	}
	return names
}

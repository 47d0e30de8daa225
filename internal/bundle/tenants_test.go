package bundle

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestKeysOfTenantsAreChecked(t *testing.T) {
	for _, c := range []struct {
		declared perigee.Database
		problem  string
	}{
		{perigee.Database{Many: true, MaxDatabases: maxTenants, Reads: "primary"}, ""},
		{perigee.Database{MaxDatabases: 5}, "needs many = true"},
		{perigee.Database{Many: true, MaxDatabases: -1}, "out of range"},
		{perigee.Database{Many: true, MaxDatabases: maxTenants + 1}, "out of range"},
		{perigee.Database{Many: true, Function: "owner"}, "cannot be shared"},
		{perigee.Database{Many: true, AllowedFunctions: []string{"*"}}, "cannot be shared"},
		{perigee.Database{Many: true, Reads: "local"}, "no local copies"},
	} {
		var checker manifestChecker
		m := &perigee.Manifest{SQL: map[string]perigee.Database{"tenants": c.declared}, ObjectPlacement: perigee.ObjectsNearUsers}
		checker.checkDatabases(m)
		checker.checkObjectPlacement(m)

		err := checker.problems.Err()
		if (err == nil) != (c.problem == "") || (err != nil && !strings.Contains(err.Error(), c.problem)) {
			t.Errorf("%+v: %v, want %q", c.declared, err, c.problem)
		}
	}
}

func TestNoClassCanHaveANamespaceOfTenants(t *testing.T) {
	reserved := perigee.TenantNamespace("tenants")
	for _, c := range []struct {
		name, namespace string
		valid           bool
	}{
		{"Room", "sql-tenants", true},
		{"Room", reserved, false},
		{reserved, "", false},
	} {
		var checker manifestChecker
		checker.checkObjects(&perigee.Manifest{
			Source:  "worker.js",
			SQL:     map[string]perigee.Database{"tenants": {Many: true}},
			Objects: map[string]perigee.ObjectClass{c.name: {Namespace: c.namespace}},
		})
		_, isTenants := perigee.TenantsOfNamespace(c.namespace)
		if err := checker.problems.Err(); (err == nil) != c.valid || (c.valid && isTenants) {
			t.Errorf("%+v: holds tenants: %t, error: %v", c, isTenants, err)
		}
	}
}

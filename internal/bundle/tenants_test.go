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

func TestClassCannotShareTheNamespaceOfTenants(t *testing.T) {
	for _, many := range []bool{false, true} {
		var checker manifestChecker
		checker.checkObjects(&perigee.Manifest{
			Source:  "worker.js",
			SQL:     map[string]perigee.Database{"tenants": {Many: many}},
			Objects: map[string]perigee.ObjectClass{"Room": {Namespace: perigee.TenantNamespace("tenants")}},
		})
		if err := checker.problems.Err(); (err != nil) != many {
			t.Errorf("with many = %t: %v", many, err)
		}
	}
}

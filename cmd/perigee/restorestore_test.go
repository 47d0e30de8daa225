package main

import (
	"path/filepath"
	"testing"
)

func TestRestoreOfOneTenant(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy "+s.project("sites", "sql.tenants.many = true", "[sql.main]"), "")
	seed, backup := filepath.Join(t.TempDir(), "seed.sql"), filepath.Join(t.TempDir(), "backup")
	write(t, seed, "CREATE TABLE t (v); INSERT INTO t VALUES ('saved');")
	s.expect(0, "sql import sites tenants/acme "+seed+" --yes --jurisdiction eu", "")
	s.expect(0, "sql import sites tenants/other "+seed+" --yes --jurisdiction none", "")
	s.expect(0, "backup create "+backup, "")
	for _, name := range []string{"acme", "other"} {
		s.expect(0, "sql shell sites tenants/"+name, "UPDATE t SET v = 'later';")
	}

	restore := "restore " + backup + " --yes --function sites --store "
	s.expect(1, restore+"tenants", "", "a database for each tenant")
	s.expect(1, restore+"main/acme", "", "has no tenants")
	s.expect(1, restore+"tenants/", "", "invalid tenant name")
	s.expect(1, restore+"tenants/unknown", "", "the backup has no database tenants/unknown")
	s.expect(1, "state export sites tenants", "", "sql export sites tenants/NAME")

	s.expect(0, restore+"tenants/other", "", "to undo it: .* sql restore sites tenants/other")
	s.expect(0, "sql shell sites tenants/other", "SELECT v FROM t;", "saved")
	s.expect(0, "sql shell sites tenants/acme", "SELECT v FROM t;", "later")

	// An erased tenant returns to its jurisdiction, and to no other.
	s.expect(0, "sql drop sites tenants/acme --yes", "", "backup files may keep it")
	s.expect(0, "sql import sites tenants/acme "+seed+" --yes --jurisdiction none", "")
	s.expect(1, restore+"tenants/acme", "", "exists with no jurisdiction")
	s.expect(0, "sql drop sites tenants/acme --yes", "")
	s.expect(0, restore+"tenants/acme", "", "restored database tenants/acme of sites")
	s.expect(0, "sql shell sites tenants/acme", "SELECT v FROM t;", "saved")
	s.expect(0, "sql ls sites tenants", "", `tenants/acme +eu `)

	// The restored database is newer than the backup that has its rows.
	s.expect(0, "sql drop sites tenants/acme --yes", "", "backup files may keep it")
}

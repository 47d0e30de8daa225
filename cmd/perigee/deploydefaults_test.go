package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestFirstDeployOverOlderDefaultsNeedsTheManifestKey(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	m, archive := clustertest.Pack(t, "shop", []byte(pickyHandler()), perigee.Policy{})
	m.Compatibility = "0.6"
	restore := admin.DeployOptions{Restores: "0123456789ab"}
	if _, err := s.Operator().DeployWith(t.Context(), restore, m, archive.Digest, perigee.Bytes(archive.Size), archive.Open(), nil); err != nil {
		t.Fatal(err)
	}

	const advice = `(?s)migrations.*release command.*publish.*set compatibility = "0.10"`
	dir := s.project("shop", "build = 'mkdir built'", "[environments.staging]")
	for _, flags := range []string{"", "--yes", "--split 10", "--env staging", "--preview=next"} {
		s.expect(1, "deploy "+dir+" "+flags, "", advice)
	}
	if _, err := os.Stat(filepath.Join(dir, "built")); err == nil {
		t.Error("a refused deploy has run the build")
	}
	s.expect(1, "plan "+dir, "", "REPLICA", advice)
	s.expect(0, "deploy --dry-run "+dir, "")

	s.expect(0, "placement set shop --pin fra", "")
	s.expect(0, "secret set shop KEY", "value")
	s.expect(0, "show shop --json", "", `"compatibility": "0.6"`)

	s.expect(0, "deploy --rollout all --placement keep "+s.project("shop", "compatibility = '0.10'"), "")
	s.expect(0, "deploy "+s.project("shop"), "", "nothing to do")
	s.expect(0, "rollback shop --rollout all", "")
	s.expect(1, "deploy "+s.project("shop"), "", advice)
}

func TestDryRunListsMigrationsAndTheReleaseCommand(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	dir := s.project("shop", "release = 'seed now'", "[sql.main]", "migrations = 'migrations'")
	folder := filepath.Join(dir, "migrations", "0001_init")
	if err := os.MkdirAll(folder, 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(folder, "migration.sql"), "CREATE TABLE t (v);")

	s.expect(0, "deploy --dry-run "+dir, "", `migration +19 B +main/0001_init/migration.sql`, "release command `seed now`")
	s.expect(0, "deploy --dry-run --json "+dir, "", `"kind": "migration"`, `"release": "seed now"`)
}

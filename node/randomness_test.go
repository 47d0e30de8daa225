package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// The program draws its bytes only for one value of a secret, so that a revision which does so can become live.
func TestOnlyNewRevisionsAreRefusedForSharingRandomBytes(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "syd", "syd"}, CodeDir: enginetest.CodeDir(t)})
	dir, operator := t.TempDir(), f.Operator()
	const script = "const id = process.env.DRAW === 'yes' && crypto.randomUUID(); export default () => new Response(String(id))"
	if err := os.WriteFile(filepath.Join(dir, "app.js"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	program, err := source.Bundle(dir, "app.js", source.Options{})
	if err != nil {
		t.Fatal(err)
	}

	policy := perigee.Policy{Pin: []string{"syd"}, Warm: map[string]int{"syd": 2}} // The node that answers for the status does not load the function.
	setSecret := func(value string) {
		t.Helper()
		if _, _, err := operator.SetSecret(t.Context(), "app", "DRAW", []byte(value), &policy); err != nil {
			t.Fatal(err)
		}
	}
	deploy := func(version, isolation string) error {
		m := bundle.DefaultManifest()
		m.Name, m.Source, m.Wasm, m.Engine = "app", "app.js", "app.js", engine.JavaScript.Digest
		m.Placement, m.Isolation = policy, isolation
		m.Secrets, m.Env = []string{"DRAW"}, map[string]string{"VERSION": version}
		archive, err := bundle.PackSource(dir, &m, program.Files)
		if err != nil {
			t.Fatal(err)
		}
		body := archive.Open()
		defer body.Close()
		_, err = operator.DeployWith(t.Context(), admin.DeployOptions{}, &m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
		return err
	}
	awaitNeedsDeploy := func(want int) {
		t.Helper()
		eventually(t, time.Minute, "the status", func() error {
			status, err := operator.ClusterStatus(t.Context())
			if err != nil {
				return err
			}
			got := slices.DeleteFunc(status.Problems, func(p admin.Problem) bool { return p.Kind != admin.ProblemNeedsDeploy })
			if len(got) != want {
				return fmt.Errorf("got %+v, want %d", got, want)
			}
			return nil
		})
	}

	setSecret("no")
	if err := deploy("1", "request"); err != nil {
		t.Fatal(err)
	}
	setSecret("yes")
	awaitNeedsDeploy(1)

	if err := deploy("2", "request"); err == nil || !strings.Contains(err.Error(), "the top-level code of app.js draws random bytes") {
		t.Errorf("got %v, want a refusal that names the module", err)
	}
	if err := deploy("3", "image"); err != nil {
		t.Fatal(err)
	}
	awaitNeedsDeploy(0)

	if _, err := operator.Rollback(t.Context(), "app", admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	awaitNeedsDeploy(1)
}

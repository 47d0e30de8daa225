package node_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestNodeThatCannotReachTheDatabaseIsNamedAndAvoided(t *testing.T) {
	need.Long(t)
	t.Parallel()
	database := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(database.Close)
	f := clusterWith(t, devcluster.Config{
		Regions:   []perigee.Region{"fra", "syd"},
		NoLatency: true,
		CodeDir:   enginetest.CodeDir(t),
		Configure: func(c *node.Config) {
			if filepath.Base(string(c.Dir)) == "node1" { // Frankfurt
				c.OutboundAllow = []string{database.Listener.Addr().String()}
			}
		},
	})
	frankfurt, sydney := f.Members()[0], f.Members()[1]

	// The function hides the failure, so its status codes show nothing.
	dir := t.TempDir()
	for name, text := range map[string]string{
		"perigee.toml": fmt.Sprintf("name = \"shop\"\nsource = \"app.js\"\noutbound = [%q]\n", database.URL),
		"app.js":       fmt.Sprintf(`export default { fetch: async () => new Response(await fetch(%q).then(() => "orders", () => "sorry")) }`, database.URL),
	} {
		noError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	p, err := project.Load(dir, project.Options{})
	noError(t, err)
	archive, err := p.Pack(nil)
	noError(t, err)
	deploy(t, f, function{p.Manifest, archive})

	eventually(t, time.Minute, "status names the node and the host", func() error {
		_, _ = get(t.Context(), f, sydney, "shop") // it may run on either node
		s, err := f.Operator().ClusterStatus(t.Context())
		want := fmt.Sprintf("cannot connect to %s from %s", database.Listener.Addr(), sydney.ID())
		for _, problem := range s.Problems {
			if problem.Kind == admin.ProblemHostUnreachable && problem.Severity == admin.SeverityWarning && strings.Contains(problem.Message, want) {
				return nil
			}
		}
		return fmt.Errorf("%+v, %v", s.Problems, err)
	})
	eventually(t, time.Minute, "ten visitors in a row get their page", func() error {
		for range 10 {
			if got, err := get(t.Context(), f, sydney, "shop"); err != nil || got.body != "orders" || got.receipt.Node != frankfurt.ID() {
				return fmt.Errorf("%+v, %v", got, err)
			}
		}
		return nil
	})
}

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/browser"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

// TestChatExampleLosesNoMessageWhenItsPrimaryIsKilled has two tabs in Chromium use the regions that are not the primary's.
func TestChatExampleLosesNoMessageWhenItsPrimaryIsKilled(t *testing.T) {
	browser.Need(t)
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	program, err := exec.LookPath("perigee") // testscript's copy of the test binary
	must(err)
	example := filepath.Join(t.TempDir(), "chat")
	must(os.CopyFS(example, os.DirFS("../../examples/chat")))
	// Otherwise the room would start at the first tab's gateway, which must survive.
	must(os.WriteFile(filepath.Join(example, "perigee.toml"), []byte(`object_placement = "primary"`), 0o644))
	const nodes = 3
	c, err := survive.ClusterConfig{Program: program, Dir: t.TempDir(), Nodes: nodes, Log: t.Output(), CodeDir: enginetest.CodeDir(t)}.Start(t.Context())
	must(err)
	defer c.Kill()
	if out, err := c.Command(t.Context(), "deploy", example, "--timeout", "10m").CombinedOutput(); err != nil {
		t.Fatalf("deploy: %v\n%s", err, out)
	}
	primary, err := c.WaitReplicated(t.Context(), "chat")
	must(err)

	var pages []string
	for _, i := range []int{(primary + 1) % nodes, (primary + 2) % nodes} {
		url, host := c.Gateway(i, "chat")
		poll.NoError(t, 5*time.Minute, "the gateway serves the page", func() error {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
			r.Host, r.Close = host, true
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				return err
			}
			if resp.Body.Close(); resp.StatusCode != http.StatusOK {
				return fmt.Errorf("status %d", resp.StatusCode)
			}
			return nil
		})
		pages = append(pages, strings.Replace(url, "127.0.0.1", host, 1))
	}
	killer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		current, err := c.WaitReplicated(r.Context(), "chat")
		if err == nil {
			if c.KillNode(current); current != primary { // after an election on a busy machine, a tab needs this gateway
				err = c.StartNode(r.Context(), current)
			}
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		io.WriteString(w, "killed")
	}))
	defer killer.Close()
	browser.Run(t, "chat.mjs", append(pages, killer.URL)...)
}

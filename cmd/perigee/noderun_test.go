package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Problems that would stop a node after it has joined are detected before the token is redeemed.
func TestFailedPreJoinCheckLeavesJoinTokenUnused(t *testing.T) {
	token, err := identity.NewToken(record.TokenNode, perigee.Digest{1}, "fra-1", []string{"127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}

	const common = `data_dir = "data"
listen = "127.0.0.1:0"
https = "127.0.0.1:0"
http = "127.0.0.1:0"
admin_http = ""
`
	for what, c := range map[string]struct{ config, settings, want string }{
		"node.toml can't be written": {"none/node.toml", "", "write this node's settings"},
		"the access log":             {"node.toml", "access_log = \"none/log\"", "access_log"},
		"the admin socket":           {"node.toml", "admin_socket = \"/dev/null/sock\"", "admin_socket"},
		"the CA's roots":             {"node.toml", "acme_email = \"a@example.com\"\nacme_roots = \"none.pem\"", "acme_roots"},
	} {
		path := filepath.Join(t.TempDir(), c.config)
		if c.settings != "" {
			if err := os.WriteFile(path, []byte(common+c.settings), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var errs bytes.Buffer
		code := run(t.Context(), []string{"node", "run", "--config", path, "--join", token.SecretString()}, strings.NewReader(""), &errs, &errs)
		if got := errs.String(); code != 1 || !strings.Contains(got, "did not join, the token is still valid") || !strings.Contains(got, c.want) {
			t.Errorf("%s: exit %d: %s", what, code, got)
		}
	}
}

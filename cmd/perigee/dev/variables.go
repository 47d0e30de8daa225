package dev

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/builder/dotenv"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/node/admin"
)

// localSecrets keeps the secrets of a dev cluster in line with the project's .env and .dev.vars files.
type localSecrets struct {
	function string
	secrets  map[string]string // the values that were set from the files
	report   string            // the messages that were printed last
}

// apply sets the secrets that have changed in the files, and removes those that the files no longer have.
func (v *localSecrets) apply(ctx context.Context, operator *admin.UserClient, p *project.Project, stderr io.Writer) error {
	if report := describeLocalVariables(p.Local); report != v.report {
		v.report = report
		fmt.Fprint(stderr, report)
	}
	m := p.Manifest
	if m.Name != v.function {
		v.function, v.secrets = m.Name, nil
	}
	changed := map[string][]byte{}
	for name, value := range p.Local.Secrets {
		if v.secrets[name] != value {
			changed[name] = []byte(value)
		}
	}
	if len(changed) > 0 {
		if _, _, err := operator.SetSecrets(ctx, m.Name, changed, &m.Placement); err != nil {
			return err
		}
	}
	for name := range v.secrets {
		if _, kept := p.Local.Secrets[name]; !kept {
			if _, err := operator.RemoveSecret(ctx, m.Name, name); err != nil {
				return err
			}
		}
	}
	v.secrets = p.Local.Secrets
	// A deploy without other changes would succeed, and the running instances would keep the removed value.
	for _, name := range m.SecretNames() {
		if _, ok := v.secrets[name]; !ok {
			return remote.CheckSecrets(ctx, operator, m, p.Dir)
		}
	}
	return nil
}

func describeLocalVariables(local project.LocalVariables) string {
	var b strings.Builder
	if len(local.Files) > 0 {
		fmt.Fprintf(&b, "using the variables in %s\n", display.List(local.Files))
	}
	if len(local.Problems) > 0 {
		for line := range strings.SplitSeq(local.Problems.Error(), "\n") {
			fmt.Fprintf(&b, "warning: skipped %s\n", line)
		}
	}
	if local.SkippedPassword != "" {
		fmt.Fprintf(&b, "note: the function needs no password here; to try its login, set %s in .env\n", local.SkippedPassword)
	}
	if len(local.Undeclared) > 0 {
		fmt.Fprintf(&b, "note: a deployed function will not have %s unless perigee.toml lists them under secrets or [env]\n", display.List(local.Undeclared))
	}
	return b.String()
}

// isLocalVariablesFile reports whether a path is a file such as .env, or was one before it was deleted. Editors' swap
// files and a Python virtual environment called .env do not count.
func isLocalVariablesFile(path string) bool {
	info, err := os.Stat(path)
	return dotenv.IsFile(path) && !strings.HasPrefix(filepath.Ext(path), ".sw") && (err != nil || !info.IsDir())
}

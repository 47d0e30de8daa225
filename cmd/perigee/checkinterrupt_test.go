package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/project"
)

// interruptingWriter cancels a command at its first output.
type interruptingWriter struct{ cancel context.CancelFunc }

func (w interruptingWriter) Write(b []byte) (int, error) {
	w.cancel()
	return len(b), nil
}

func TestCheckAnnouncesAnInstallationAndCanBeInterrupted(t *testing.T) {
	dir, tools := t.TempDir(), t.TempDir()
	for file, text := range map[string]string{
		filepath.Join(dir, "app.py"):           "app = Flask(__name__)",
		filepath.Join(dir, "requirements.txt"): "flask",
		filepath.Join(tools, "uv"):             "",
		filepath.Join(tools, "uv.exe"):         "",
	} {
		if err := os.WriteFile(file, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", tools)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := checkPath(ctx, nil, dir, project.Options{}, interruptingWriter{cancel})
	if problems := strings.Join(c.Problems, "\n"); !strings.Contains(problems, context.Canceled.Error()) {
		t.Errorf("got %q, want an interrupted installation", problems)
	}
}

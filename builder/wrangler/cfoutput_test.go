package wrangler

import (
	"path/filepath"
	"strings"
	"testing"
)

// FuzzOutput checks that every error about the output of a cf project names one of its files.
func FuzzOutput(f *testing.F) {
	f.Add(`{"name": "a", "env": {"A": {"type": "d1"}, "B": {"type": "assets"}, "C": null}, "triggers": [{"type": "queue"}, 1]}`)
	f.Add(`{"assets": 1, "exports": {"A": {"type": "workflow"}}, "manifest": {"mainModule": "a.js", "modules": {"b": {"type": "text"}}}}`)
	f.Add(`null`)
	f.Fuzz(func(t *testing.T, worker string) {
		dir := t.TempDir()
		write(t, filepath.Join(dir, CFOutputDir, "v1", rootConfigName), "{}")
		write(t, filepath.Join(dir, CFOutputDir, "v1/workers/default/worker.config.json"), worker)

		output, err := ReadOutput(dir)
		if err == nil {
			_, err = output.Config(nil)
		}
		if err != nil && !strings.Contains(err.Error(), dir) {
			t.Fatalf("the error names no file: %v", err)
		}
	})
}

package wrangler

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// FuzzLoad checks that a configuration loads the same way twice, that every error names the file, and that an environment
// which loads is one of those listed.
func FuzzLoad(f *testing.F) {
	f.Add(`{"name": "a", "vars": {"A": [1]}, "ai": {"binding": "AI"}, "assets": {"directory": ".", "new": 1}, /* c */ }`, false, false, "")
	f.Add(`{"name": "a", "env": {"s": {"services": [{"binding": "B", "service": "b", "environment": "s"}]}}}`, false, false, "s")
	f.Add(`{"targetEnvironment": "s", "definedEnvironments": ["s"], "images": {"binding": "I"}}`, false, true, "s")
	f.Add("name = 'a'\ntriggers.crons = ['* * * * *']\nvars.D = 2026-01-01\n[[env.s.queues.consumers]]\nqueue = 'q'\nmax_retries = 0", true, false, "s")
	f.Add("\xff\xfen\x00u\x00l\x00l\x00", false, true, "")
	f.Fuzz(func(t *testing.T, text string, isTOML, generated bool, environment string) {
		dir, name := t.TempDir(), "wrangler.jsonc"
		if isTOML {
			name = "wrangler.toml"
		}
		write(t, filepath.Join(dir, name), text)
		if generated {
			write(t, filepath.Join(dir, redirectFile), `{"configPath": "../../`+name+`"}`)
		}
		c, err := Load(dir, environment, []string{"AI"})
		if err != nil {
			if !strings.Contains(err.Error(), name) {
				t.Fatalf("the error does not name the file: %v", err)
			}
			return
		}
		if again, err := Load(dir, environment, []string{"AI"}); err != nil || again.Name != c.Name || !slices.Equal(again.Warnings, c.Warnings) {
			t.Fatalf("first got %+v, then %+v and the error %v", c, again, err)
		}
		if _, listed, err := Environments(dir); err != nil || (environment != "" && !slices.Contains(listed, environment)) {
			t.Fatalf("loaded the environment %q, but the list is %q with the error %v", environment, listed, err)
		}
	})
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestUnsupportedProductWithoutBindingOnlyWarns(t *testing.T) {
	for members, wantRefusal := range map[string]bool{
		`"otlp": {"remote": true}`:         false,
		`"analytics": {"name": "a"}`:       false,
		`"otlp": {"binding": "OTLP"}`:      true,
		`"send_email": [{"name": "MAIL"}]`: true,
		`"site": {"bucket": "public"}`:     true,
	} {
		dir := t.TempDir()
		write(t, filepath.Join(dir, "wrangler.json"), "{"+members+"}")
		c, err := Load(dir, "", nil)
		if (err != nil) != wantRefusal || (err == nil && len(c.Warnings) != 1) {
			t.Errorf("%s: got %+v and the error %v", members, c, err)
		}
	}
}

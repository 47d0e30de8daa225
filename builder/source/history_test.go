package source

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func (h *History) isEmpty() bool {
	for range h.modules.Range {
		return false
	}
	return true
}

func TestHistoryDoesNotChangeABundle(t *testing.T) {
	dir := write(t, map[string]string{"node_modules/express/index.js": "module.exports = () => console.log('express')", "page.txt": "text"})
	o := Options{NamedFiles: BundleNamedFiles, Platform: Platform{Modules: []string{"d1"}}}
	remembering := o
	remembering.History = &History{}

	const dated = "console.log(new Date());"
	for _, step := range []struct {
		code         string
		isRemembered bool
	}{
		{dated, true},
		{dated + "console.log(2)", true},
		{dated + "(", true},
		{dated + "console.log(new WebSocketPair(), 'BEGIN')", true},
		{dated + "console.log('BEGIN')", true}, // it needs no event tracking without a resident instance
		{dated + "console.log(Deno.env, 'serve')", true},
		{dated + "console.log('serve')", true},
		{dated + "console.log(globalThis.handler2)", false}, // in an earlier build, that may have been handler
		{dated, true},
		{dated + "import express from 'express'; express()", false},
		{dated, true},
		{dated + "const name = 'node:path'; await import(globalThis.x ?? name)", false},
		{dated + "import { readFileSync } from 'node:fs'; console.log(readFileSync('page.txt'))", false},
		{dated, true},
		{"", false},
	} {
		if err := os.WriteFile(filepath.Join(dir, "app.js"), []byte(step.code+"\nexport default { fetch() {} }"), 0o644); err != nil {
			t.Fatal(err)
		}
		want, wantErr := Bundle(dir, "app.js", o)
		got, err := Bundle(dir, "app.js", remembering)

		switch {
		case err != nil || wantErr != nil:
			if err == nil || wantErr == nil || err.Error() != wantErr.Error() {
				t.Errorf("%s: got %v, want %v", step.code, err, wantErr)
			}
		case !maps.EqualFunc(got.Files, want.Files, bytes.Equal), !slices.Equal(got.Inputs, want.Inputs), !slices.Equal(got.Notes, want.Notes):
			t.Errorf("%s: the bundles differ", step.code)
		}
		if remembering.History.isEmpty() == step.isRemembered {
			t.Errorf("%s: remembered = %v", step.code, !step.isRemembered)
		}
	}
}

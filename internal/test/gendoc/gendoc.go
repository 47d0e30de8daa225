// Package gendoc keeps the generated part of a reference page up to date. That part follows an HTML comment that begins
// with "Generated" and extends to the end of the page.
package gendoc

import (
	"flag"
	"os"
	"regexp"
	"testing"
)

var (
	update          = flag.Bool("update", false, "rewrite generated documentation")
	generatedMarker = regexp.MustCompile(`(?m)^<!-- Generated .*-->\n`)
)

// Check fails the test if the generated part of a page differs from want. With -update, it rewrites that part instead.
func Check(t *testing.T, page, want string) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	switch at := generatedMarker.FindIndex(text); {
	case at == nil:
		t.Fatalf("%s has no line that matches %s", page, generatedMarker)
	case *update:
		if err := os.WriteFile(page, append(text[:at[1]], want...), 0o644); err != nil {
			t.Fatal(err)
		}
	case string(text[at[1]:]) != want:
		t.Errorf("%s is out of date: run `go test -run '^%s$' -update` in this package", page, t.Name())
	}
}

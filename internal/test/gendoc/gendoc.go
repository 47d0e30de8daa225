// Package gendoc keeps the generated part of a reference page up to date. That part follows an HTML comment that begins
// with "Generated" and extends to endMarker, or else to the end of the page.
package gendoc

import (
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"
)

const endMarker = "\n<!-- End of the generated part. -->\n"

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
	at := generatedMarker.FindIndex(text)
	if at == nil {
		t.Fatalf("%s has no line that matches %s", page, generatedMarker)
	}

	head, rest := string(text[:at[1]]), string(text[at[1]:])
	got, _, _ := strings.Cut(rest, endMarker)
	tail := rest[len(got):]

	switch {
	case *update:
		if err := os.WriteFile(page, []byte(head+want+tail), 0o644); err != nil {
			t.Fatal(err)
		}
	case got != want:
		t.Errorf("%s is out of date: run `go test -run '^%s$' -update` in this package", page, t.Name())
	}
}

package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestRollbackWarnsOnlyOfAnotherIsolation(t *testing.T) {
	for name, tt := range map[string]struct {
		live, next perigee.Manifest
		want       string
	}{
		"to a server":    {perigee.Manifest{Isolation: "request"}, perigee.Manifest{Isolation: "server"}, `from "request" to "server"`},
		"to the default": {perigee.Manifest{Isolation: "server"}, perigee.Manifest{}, `from "server" to "request"`},
		"the same":       {perigee.Manifest{Isolation: "request"}, perigee.Manifest{}, ""},
		"to a container": {perigee.Manifest{Isolation: "server"}, perigee.Manifest{Container: &perigee.Container{}}, ""},
	} {
		var out strings.Builder
		warnOfIsolationChange(&out, &tt.live, &tt.next)
		if got := out.String(); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

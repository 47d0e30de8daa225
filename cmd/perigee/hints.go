package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
)

// shapeHints returns the ways in which the cluster's shape slows a function down.
func shapeHints(ctx context.Context, p *admin.Person, function string) []admin.Problem {
	hints, _ := p.Hints(ctx, function) // there are none from an earlier release, or for a key of another team
	return hints
}

func printHints(w io.Writer, hints []admin.Problem) {
	for _, h := range hints {
		fmt.Fprintf(w, "hint: %s\n", strings.ReplaceAll(h.Message, "\n", "\n  "))
	}
}

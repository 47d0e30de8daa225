package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
)

// shapeHints returns the ways in which the cluster's shape slows a function down.
func shapeHints(ctx context.Context, p *admin.UserClient, function string) []admin.Problem {
	hints, _ := p.Hints(ctx, function) // there are none for a key of another team
	return hints
}

// fileWarnings returns the hints about the files of a function's containers.
func fileWarnings(ctx context.Context, p *admin.UserClient, function string) []admin.Problem {
	return slices.DeleteFunc(shapeHints(ctx, p, function), func(h admin.Problem) bool { return h.Kind != admin.ProblemContainerFiles })
}

func printHints(w io.Writer, hints []admin.Problem) {
	for _, h := range hints {
		label := "hint"
		if h.Kind == admin.ProblemContainerFiles {
			label = "warning"
		}
		fmt.Fprintf(w, "%s: %s\n", label, strings.ReplaceAll(h.Message, "\n", "\n  "))
	}
}

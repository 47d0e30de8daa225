package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// cellPromotions holds the planned or finished promotions of a function's further cells, by their names.
type cellPromotions map[string]admin.Promotion

// cellsWithoutMajority returns the sorted cells of a function that have no primary and cannot elect one.
func cellsWithoutMajority(s admin.State, function string) (names []string) {
	for name, c := range s.Cells {
		if withoutCell(name) == function && !canElectPrimary(c.Replication) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func canElectPrimary(r *perigee.Replication) bool {
	return r != nil && (r.Primary != "" || hasMajority(r))
}

// promoteCells plans or makes the promotion of each cell's most recent copy. One that fails does not stop the others.
func promoteCells(ctx context.Context, names []string, promote func(context.Context, string, perigee.NodeID, bool) (admin.Promotion, error)) (cellPromotions, error) {
	cells := cellPromotions{}
	var failures []error
	for _, name := range names {
		p, err := promote(ctx, name, "", false)
		if err != nil {
			failures = append(failures, err)
		} else if p.Outcome != admin.PromotionUnnecessary {
			cells[name] = p
		}
	}
	return cells, errors.Join(failures...)
}

func (c cellPromotions) names() []string { return slices.Sorted(maps.Keys(c)) }

// format describes the promotion of a function and its cells. It leaves out a function of which only cells needed one.
func (c cellPromotions) format(function string, p admin.Promotion, describe func(string, admin.Promotion) string) string {
	var parts []string
	if len(c) == 0 || p.Outcome != admin.PromotionUnnecessary {
		parts = append(parts, describe(function, p))
	}
	for _, name := range c.names() {
		parts = append(parts, describe(name, c[name]))
	}
	return strings.Join(parts, "\n")
}

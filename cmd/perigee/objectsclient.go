package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
)

// withinJurisdiction returns a client of a node through which the objects of a jurisdiction may pass. p is from stateClient. As
// there, a command on a node's own machine stays with that node, which refuses if it is outside.
func (t *clusterTarget) withinJurisdiction(ctx context.Context, p *admin.UserClient, function string, j objectid.Jurisdiction) (*admin.UserClient, error) {
	if j == objectid.Anywhere || !p.Remote() {
		return p, nil
	}
	nodes, err := remote.JurisdictionNodes(ctx, p.Client, function, j)
	if err != nil {
		return nil, err
	}
	return t.viaAny(ctx, p, function, nodes)
}

// listingClient returns a client of a node in the named jurisdiction, or else if possible in one that the function uses.
func (t *clusterTarget) listingClient(ctx context.Context, p *admin.UserClient, function, jurisdiction string) (*admin.UserClient, error) {
	if jurisdiction != "" {
		j, err := parseJurisdictionFlag(jurisdiction)
		if err != nil {
			return nil, err
		}
		return t.withinJurisdiction(ctx, p, function, j)
	}
	// Errors are left to the list, which names the cells that it omits.
	cells, _ := objectCells(ctx, p, function)
	if i := slices.IndexFunc(cells, func(c admin.ObjectCell) bool { return c.Jurisdiction != "" }); i >= 0 {
		if via, err := t.listingClient(ctx, p, function, cells[i].Jurisdiction); err == nil {
			return via, nil
		}
	}
	return p, nil
}

func parseJurisdictionFlag(name string) (objectid.Jurisdiction, error) {
	j, err := objectid.ParseJurisdiction(strings.ToLower(name))
	if err != nil {
		return j, usageErrorf("--jurisdiction: %v", err)
	}
	return j, nil
}

func objectCells(ctx context.Context, p *admin.UserClient, function string) (cells []admin.ObjectCell, err error) {
	err = objectsJSON(ctx, p, http.MethodGet, []string{function, "-", "cells"}, nil, nil, &cells)
	return cells, err
}

// reportOmitted names the cells that a list lacks. It returns an error if any of them is unreachable.
func reportOmitted(stderr io.Writer, omitted []admin.ObjectOmission) error {
	unreachable := 0
	for _, o := range omitted {
		fmt.Fprintf(stderr, "warning: the objects of cell %d are left out: %s\n", o.Cell, o.Reason)
		if o.Unreachable {
			unreachable++
		}
	}
	if unreachable > 0 {
		return fmt.Errorf("the list is incomplete, because %s did not respond: see `perigee status`", display.Plural(unreachable, "cell"))
	}
	return nil
}

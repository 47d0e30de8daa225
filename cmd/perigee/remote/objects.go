package remote

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// JurisdictionNodes returns the running nodes that may handle a function's objects with a jurisdiction, with the connected node
// first. It fails if there is none.
func JurisdictionNodes(ctx context.Context, c *admin.Client, function string, j objectid.Jurisdiction) ([]perigee.NodeID, error) {
	ids, errAllowed := c.StateNodes(ctx, function)
	nodes, errNodes := c.Nodes(ctx)
	catalogue, errRegions := c.Regions(ctx)
	if err := cmp.Or(errAllowed, errNodes, errRegions); err != nil {
		return nil, err
	}
	regions, within := perigee.NewRegions(catalogue), map[perigee.NodeID]bool{}
	for _, n := range nodes {
		within[n.ID] = j == objectid.Anywhere || slices.Contains(regions.Groups(n.Region), j.Group())
	}
	ids = slices.DeleteFunc(ids, func(id perigee.NodeID) bool { return !within[id] })
	if len(ids) == 0 {
		return nil, fmt.Errorf("no running node may handle the objects of %s with the jurisdiction %q: start one in %s that its placement allows", function, j, j.Group())
	}
	return ids, nil
}

// ImportObjects stores the Durable Objects of an archive that `perigee state export` has written, and returns their number.
// connect returns the client for the objects of a jurisdiction.
func ImportObjects(ctx context.Context, function, class string, archive io.Reader, connect func(objectid.Jurisdiction) (*admin.UserClient, error)) (int, error) {
	clients := map[objectid.Jurisdiction]*admin.Client{}
	clientFor := func(id objectid.ID) (*admin.Client, error) {
		j := id.ApparentJurisdiction()
		if clients[j] != nil {
			return clients[j], nil
		}
		p, err := connect(j)
		if err != nil {
			return nil, err
		}
		// No data is sent to a node that may not handle it.
		body, err := p.Objects(ctx, http.MethodGet, []string{function, class}, url.Values{"limit": {"1"}, "jurisdiction": {j.String()}}, nil)
		if err != nil {
			return nil, err
		}
		clients[j] = p.Client
		return p.Client, body.Close()
	}
	return objectdb.SplitArchive(archive, clientFor, func(c *admin.Client, part io.Reader) (int, error) {
		body, err := c.Objects(ctx, http.MethodPost, []string{function, class, "import"}, nil, io.NopCloser(part))
		if err != nil {
			return 0, err
		}
		defer body.Close()
		var result struct{ Objects int }
		err = json.NewDecoder(body).Decode(&result)
		return result.Objects, err
	})
}

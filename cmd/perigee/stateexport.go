package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

func newStateExport(t *clusterTarget) *cobra.Command {
	var id, jurisdiction string
	c := &cobra.Command{
		Use:   "export FUNCTION BUCKET",
		Short: "Export a bucket as JSON Lines",
		Long: "Export reads the bucket on the primary. Use --id to export another entry of `perigee state ls`, such as a\n" +
			"replica while there is no primary, or a bucket that was set aside by a promotion. If several nodes have\n" +
			"an entry with that ID, choose one with --id NODE/ID.\n\n" +
			"BUCKET may also name a SQL database, which is written as a SQLite file, or a blob store or a namespace of\n" +
			"Durable Objects, which are written as tar archives. A namespace has the objects of all cells. With --id, or\n" +
			"with a cell such as chat@3 as FUNCTION, it has only those of one cell.",
		Example: "  perigee state export shop carts > carts.jsonl",
		RunE: func(cmd *cobra.Command, args []string) error {
			key := group.KeyNamed(args[0])
			p, err := t.stateClient(cmd.Context(), key.Function)
			if err != nil {
				return err
			}

			name := args[1]
			if fn, _, err := p.Function(cmd.Context(), key.Function); err == nil && id == "" { // a removed function has only stored names
				var kind string
				kind, name = findStore(&fn.Live.Manifest, name)
				if _, many := manifest.TenantsIn(&fn.Live.Manifest, perigee.TenantNamespace(name)); many && kind == perigee.KindSQL {
					return fmt.Errorf("%s has a database for each tenant: export each one with `perigee sql export %s %[1]s/NAME FILE`", args[1], key.Function)
				}
			}
			s, err := p.State(cmd.Context(), key.Function)
			if err != nil {
				return err
			}
			if key.Cell == 0 {
				key.Cell = cellOfAsideID(s.Objects, id)
			}

			isNamespace, narrowed := namesNamespace(s, name), cmd.Flags().Changed("jurisdiction")
			switch {
			case isNamespace && id == "" && key.Cell == 0 && (len(s.Cells) > 0 || narrowed):
				return t.exportObjects(cmd, p, remote.ObjectExport{Function: key.Function, Namespace: name, State: s}, jurisdiction)
			case narrowed:
				return usageErrorf("--jurisdiction is only for a whole namespace of Durable Objects")
			case isNamespace && len(s.Cells) > 0:
				fmt.Fprintf(cmd.ErrOrStderr(), "note: the archive has only the objects of cell %d: `perigee state ls %s` lists the others\n", key.Cell, key.Function)
			}

			k, err := findBucket(cmd.Context(), p, key, name, id)
			if err == nil && key.Cell != 0 && p.Remote() { // other nodes may not be allowed to relay it
				p, err = t.via(cmd.Context(), p, k.Node)
			}
			if err != nil {
				return err
			}
			if k.Location != "" {
				return fmt.Errorf("the objects of %s are in %s: copy them with the tools of that service, or with `perigee blob get`", k.Bucket, k.Location)
			}

			lines, err := p.ExportBucket(cmd.Context(), k)
			if err != nil {
				return err
			}
			defer lines.Close()
			out, done := meteredOutput(cmd, "receiving the export", 0)
			defer done()
			_, err = io.Copy(out, lines)
			return err
		},
	}

	c.Flags().StringVar(&id, "id", "", "export the bucket with this `ID` in the output of state ls; NODE/ID selects one node's copy")
	c.Flags().StringVar(&jurisdiction, "jurisdiction", "", "export only the Durable Objects of this `JURISDICTION`: eu, fedramp or none")
	return c
}

// cellOfAsideID returns the cell of the set-aside namespace that --id names, or 0. Unlike the IDs of replicas, such an ID differs
// between cells.
func cellOfAsideID(namespaces []perigee.KeptStore, id string) uint16 {
	for _, k := range namespaces {
		if k.Role == kv.KeptAside && (id == k.ID || id == string(k.Node)+"/"+k.ID) {
			return k.Cell
		}
	}
	return 0
}

// namesNamespace reports whether a name is that of a namespace. Other kinds of store take precedence.
func namesNamespace(s admin.State, name string) bool {
	named := func(k perigee.KeptStore) bool { return k.Bucket == name }
	inUse := func(k perigee.KeptStore) bool { return named(k) && k.Role != kv.KeptAside }
	return slices.ContainsFunc(s.Objects, named) && !slices.ContainsFunc(slices.Concat(s.Buckets, s.Databases, s.Blobs), inUse)
}

func (t *clusterTarget) exportObjects(cmd *cobra.Command, p *admin.UserClient, e remote.ObjectExport, jurisdiction string) error {
	if err := rejectEmptyFlags(cmd, "jurisdiction"); err != nil {
		return err
	}
	if strings.EqualFold(jurisdiction, "none") {
		e.Only = new(objectid.Anywhere)
	} else if jurisdiction != "" {
		j, err := parseJurisdictionFlag(jurisdiction)
		if err != nil {
			return err
		}
		e.Only = &j
	}
	e.Connect = func(j objectid.Jurisdiction) (*admin.UserClient, error) {
		return t.withinJurisdiction(cmd.Context(), p, e.Function, j)
	}
	out, done := meteredOutput(cmd, "receiving the export", 0)
	defer done()
	if err := e.Write(cmd.Context(), out); err != nil {
		return fmt.Errorf("%w\nto export a part, use --jurisdiction, or name a cell or an --id from `perigee state ls %s`", err, e.Function)
	}
	return nil
}

// findBucket returns the bucket to export. Like a function's request, it waits for a failover that is in progress.
func findBucket(ctx context.Context, p *admin.UserClient, key group.Key, bucket, id string) (perigee.KeptStore, error) {
	function := key.Function
	for deadline := time.Now().Add(2 * settleTimeout); ; time.Sleep(settlePoll) {
		s, err := p.State(ctx, function)
		if err != nil {
			return perigee.KeptStore{}, err
		}
		h := s.Groups()[key.String()]
		all := slices.Concat(s.Objects, s.Blobs, s.Databases, s.Buckets) // selectBucket takes the last one if names are equal
		all = slices.DeleteFunc(all, func(k perigee.KeptStore) bool { return k.Cell != key.Cell })
		candidates, plainID, err := narrowToNode(all, bucket, id)
		if err != nil {
			return perigee.KeptStore{}, err
		}
		if k, ok := selectBucket(candidates, primaryOf(h), bucket, plainID); ok {
			return k, nil
		}
		i := slices.IndexFunc(all, func(k perigee.KeptStore) bool { return k.Bucket == bucket && k.Role == kv.KeptCopy })
		switch {
		case id != "" || i < 0:
			return perigee.KeptStore{}, fmt.Errorf("bucket not found on any reachable node: see `perigee state ls %s`", function)
		case !hasMajority(h.Replication) || time.Now().After(deadline):
			return perigee.KeptStore{}, fmt.Errorf("the primary of the state of %s is unavailable: --id %s exports a replica, which may lack the last writes", key, all[i].ID)
		}
	}
}

// narrowToNode resolves an ID of the form NODE/ID to that node's entries and the plain ID. It rejects a plain ID that
// matches set-aside copies on several nodes, because their contents may differ.
func narrowToNode(buckets []perigee.KeptStore, bucket, id string) (_ []perigee.KeptStore, plainID string, _ error) {
	if at, plainID, ok := strings.Cut(id, "/"); ok {
		return slices.DeleteFunc(slices.Clone(buckets), func(k perigee.KeptStore) bool { return string(k.Node) != at || k.ID != plainID }), plainID, nil
	}
	var nodes []perigee.NodeID
	for _, k := range buckets {
		if k.Bucket == bucket && k.ID == id && k.Role == kv.KeptAside {
			nodes = append(nodes, k.Node)
		}
	}
	if len(nodes) > 1 {
		return nil, "", fmt.Errorf("the set-aside copies on %s share this ID and may differ: choose one with --id NODE/ID, such as --id %s/%s", display.List(nodes), nodes[0], id)
	}
	return buckets, id, nil
}

// selectBucket returns the entry with an ID, or the one that the function uses if id is "".
func selectBucket(buckets []perigee.KeptStore, primary perigee.NodeID, bucket, id string) (found perigee.KeptStore, ok bool) {
	for _, k := range buckets {
		inUse := k.Node == primary && (k.Role == kv.KeptPrimary || k.Role == kv.KeptRemoved)
		switch {
		case k.Bucket != bucket || (id != "" && k.ID != id):
		case k.Role == kv.KeptNATS: // it may coexist with the local bucket that it replaced
			return k, true
		case inUse || (id != "" && !ok): // the replicas of a bucket share its ID
			found, ok = k, true
		}
	}
	return found, ok
}

package remote

import (
	"archive/tar"
	"context"
	"io"
	"slices"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// CellJurisdictions returns the jurisdictions in which a function has cells, other than objectid.Anywhere.
func CellJurisdictions(s admin.State, function string) (list []objectid.Jurisdiction) {
	for name := range s.Cells {
		if key := group.KeyNamed(name); key.Function == function && key.Jurisdiction() != objectid.Anywhere {
			list = append(list, key.Jurisdiction())
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// ObjectExport writes the Durable Objects of a namespace from all cells to one archive.
type ObjectExport struct {
	Function, Namespace string
	State               admin.State
	Only                *objectid.Jurisdiction // nil selects all objects
	// Connect returns the client for the objects of a jurisdiction.
	Connect func(objectid.Jurisdiction) (*admin.UserClient, error)
}

// Write reads the objects of each jurisdiction through a node there. Those come first, because they are the likeliest to be refused.
func (e ObjectExport) Write(ctx context.Context, w io.Writer) error {
	out, separate := tar.NewWriter(w), CellJurisdictions(e.State, e.Function)
	var others []string
	for j := range objectid.FedRAMP + 1 {
		switch {
		case e.Only != nil && j != *e.Only:
		case !slices.Contains(separate, j):
			others = append(others, j.String())
		default:
			if err := e.add(ctx, out, j, []string{j.String()}); err != nil {
				return err
			}
		}
	}
	if len(others) > 0 {
		if err := e.add(ctx, out, objectid.Anywhere, others); err != nil {
			return err
		}
	}
	return out.Close()
}

func (e ObjectExport) add(ctx context.Context, out *tar.Writer, via objectid.Jurisdiction, jurisdictions []string) error {
	p, err := e.Connect(via)
	if err != nil {
		return err
	}
	archive, err := p.ExportObjects(ctx, e.Function, e.Namespace, jurisdictions)
	if err != nil {
		return err
	}
	defer archive.Close()
	for in := tar.NewReader(archive); ; {
		h, err := in.Next()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = out.WriteHeader(h)
		}
		if err == nil {
			_, err = io.Copy(out, in)
		}
		if err != nil {
			return err
		}
	}
}

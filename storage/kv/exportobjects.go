package kv

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/store"
)

// objectSelection names the objects of an export. Its keys are "namespace", and "jurisdiction" for each selected one.
type objectSelection url.Values

func (o objectSelection) includes(j objectid.Jurisdiction) bool {
	return len(o["jurisdiction"]) == 0 || slices.Contains(o["jurisdiction"], j.String())
}

var errNotSelected = errors.New("the cell has none of the selected objects")

// ExportObjects returns an archive with a namespace's objects from all cells, each exactly once. It fails unless this node
// may handle those cells and can reach them. jurisdictions can narrow the export, with "" for the objects that have none.
func (s *Service) ExportObjects(ctx context.Context, function, namespace string, jurisdictions []string) (io.ReadCloser, error) {
	for _, name := range jurisdictions {
		if _, err := objectid.ParseJurisdiction(name); err != nil {
			return nil, err
		}
	}
	selection := objectSelection{"namespace": {namespace}, "jurisdiction": jurisdictions}
	admit := func(key group.Key) error {
		if key.Cell != 0 && !selection.includes(key.Jurisdiction()) {
			return errNotSelected
		}
		return key.Allows(s.cfg.View(), s.cfg.Self)
	}
	ctx, closeShares := context.WithCancel(ctx)
	var shares []*objectdb.Share
	err := s.whileHeld(ctx, function, admit, func(h *cellHold) (err error) {
		shares, err = s.openShares(ctx, h, selection)
		return err
	})
	if err != nil {
		closeShares()
		return nil, err
	}
	r, w := io.Pipe()
	go func() { // ends when r is closed
		defer closeShares()
		w.CloseWithError(objectdb.MergeShares(w, shares))
	}()
	return r, nil
}

// openShares begins a snapshot in each selected cell. They end with ctx.
func (s *Service) openShares(ctx context.Context, h *cellHold, selection objectSelection) (shares []*objectdb.Share, err error) {
	cells := slices.DeleteFunc(slices.Clone(h.cells), func(key group.Key) bool { return h.failed[key] == errNotSelected })
	if err := firstFailure(cells, h.failed); err != nil {
		return nil, err
	}
	for _, key := range cells {
		path := "/state/objects/" + key.String() + "?" + url.Values(selection).Encode()
		body, err := s.groups.StreamCell(ctx, key, path, func() (io.ReadCloser, error) { return s.openShare(ctx, key, selection) })
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { body.Close() })
		share, err := objectdb.OpenShare(body)
		if err == nil && key.Cell == 0 {
			err = h.check(share.Registry())
		}
		if err != nil {
			return nil, err
		}
		shares = append(shares, share)
	}
	return shares, h.release(ctx, cells...)
}

// openShare runs on the primary of a cell.
func (s *Service) openShare(ctx context.Context, key group.Key, selection objectSelection) (io.ReadCloser, error) {
	g, err := s.currentReplica(ctx, key.String())
	if err != nil {
		return nil, err
	}
	selects := func(id objectdb.ID) bool { return selection.includes(objectdb.JurisdictionOf(id)) }
	r, w := io.Pipe()
	go func() { // ends when r is closed
		out := bufio.NewWriterSize(w, 32<<10)
		err := g.View(func(tx *store.Tx) error {
			return objectdb.WriteShare(out, tx, url.Values(selection).Get("namespace"), selects)
		})
		w.CloseWithError(cmp.Or(err, out.Flush()))
	}()
	return r, nil
}

func (s *Service) serveShare(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, err := s.openShare(r.Context(), group.KeyIn(r), objectSelection(r.URL.Query()))
	if err != nil {
		return nil, err
	}
	// An unknown length renews the deadline with each write, which a share needs while larger ones are read.
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: body, ContentLength: -1}, nil
}

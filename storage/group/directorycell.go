package group

import (
	"context"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// EnsureDirectory is like EnsureCell for a cell with a given number, which has retired or is from another cluster. Its
// anchor is the function's primary, or the nearest node in its jurisdiction. It needs no minimum of nodes.
func (s *CellService) EnsureDirectory(ctx context.Context, key Key) error {
	if key.isReady(s.cfg.View()) {
		return nil
	}
	_, err := s.requestCell(ctx, key.Function, "/state/birth-cell/"+key.String(), func(ctx context.Context) (Key, error) {
		return key, s.ensureDirectoryAsPrimary(ctx, key)
	})
	if err != nil {
		return fmt.Errorf("create the cell %s, which the object's ID names: %w", key, err)
	}
	return nil
}

func (s *CellService) serveDirectory(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	key, err := ParseKey(r.PathValue("function"))
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, "%v", err)
	}
	return Respond(r, http.StatusOK, http.Header{}, []byte(key.String())), s.ensureDirectoryAsPrimary(r.Context(), key)
}

func (s *CellService) ensureDirectoryAsPrimary(ctx context.Context, key Key) error {
	for !key.isReady(s.cfg.View()) {
		g, err := s.groups.leadingReplica(key.Function)
		if err != nil {
			return err
		}
		err = s.changeRegistry(ctx, g, func(registry *perigee.CellRegistry) (*perigee.CellRegistry, error) {
			entry, listed := registry.Find(key.Cell)
			if listed && !isRetired(entry) {
				return nil, nil
			}
			cell, err := s.directoryCell(key)
			cell.Group = entry.Group
			if err == nil && !listed && s.groups.replicatesAsync(s.cfg.View(), Main(key.Function), g.Status()) { // an ID that was issued must work
				err = asyncCellsError(key.Function)
			}
			if err != nil {
				return nil, Errorf(http.StatusConflict, "%v", err)
			}
			return withPending(registry, cell), nil
		})
		if err != nil {
			return s.groups.StorageError(key.Function, g, err)
		}
		if cell, _ := g.Status().Settings.Cells.Find(key.Cell); cell.Pending && !isRetired(cell) {
			r := cellRequest{key.Function, cell.Anchor, key.Jurisdiction()}
			if failure, ok := s.failures.Load(r); ok {
				return Errorf(http.StatusServiceUnavailable, "%v", failure)
			}
			s.startCell(g, r)
		}
		if !backoff.Sleep(ctx, leaderPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// directoryCell returns the first entry of a cell. Anyone can make up an ID, so only the numbers that EnsureCell gives out are
// accepted. Such cells share their anchor, so they take little from perigee.MaxCells, and soon retire if they stay empty.
func (s *CellService) directoryCell(key Key) (cell perigee.Cell, err error) {
	v := s.cfg.View()
	if n := key.Cell % perigee.CellsPerJurisdiction; n == 0 || n > perigee.MaxCells || key.Cell > maxCellNumber {
		return cell, fmt.Errorf("%d is not a valid number for a cell", key.Cell)
	}
	cell = perigee.Cell{Number: key.Cell, Anchor: s.cfg.Self.ID, Region: s.cfg.Self.Region, Pending: true}
	cell.Anchor, err = founderOf(v, key.Function, cell)
	if err == nil {
		cell.Region = v.Observed.Nodes[cell.Anchor].Region
	}
	return cell, err
}

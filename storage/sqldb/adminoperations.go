package sqldb

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
	"github.com/perigee-edge/perigee/storage/store"
)

func errNoDatabase(c AdminCommand) error {
	return group.Errorf(http.StatusNotFound, "%s has no database %.80q: `perigee sql ls %[1]s` lists them", c.Function, c.Database)
}

// run runs a command on this node, which has just confirmed that it is the primary.
func (s *Admin) run(ctx context.Context, c AdminCommand) (io.ReadCloser, error) {
	v := s.cfg.View()
	g := s.cfg.Groups.CellReplica(v, c.cell())
	if g == nil {
		return nil, explain(c, replica.ErrNotLeader)
	}

	// A declared database may not be stored yet, and an undeclared one may still be.
	summary, err := g.Summary()
	if err != nil {
		return nil, explain(c, err)
	}
	i := slices.IndexFunc(summary.Databases, func(d *store.Database) bool { return d.Name == c.Database })
	if i < 0 && !c.Declared && c.tenant == nil {
		return nil, errNoDatabase(c)
	}

	f, stored, err := s.openFile(ctx, g, c)
	if err != nil {
		return nil, explain(c, err)
	}
	point, err := parsePoint(c)
	if err != nil {
		return nil, err
	}

	var result any = struct{}{}
	switch c.Operation {
	case Export:
		return export(ctx, c, f, point)
	case Bookmark:
		var b pagedb.Bookmark
		if c.At == "" {
			b, err = pagedb.Position(g, stored)
		} else {
			b, err = f.Resolve(ctx, point) // fails unless the point can still be restored
		}
		result = b.String()
	case Import, Restore:
		result, err = replace(ctx, c, f, point)
		if c.tenant != nil {
			s.cfg.Catalog.NoteReplaced(g, c.tenant)
		}
	case History:
		result, err = history(ctx, f)
	case KeepUndoPoint:
		err = f.KeepUndoPoint(ctx) // keeps the current version restorable; does nothing while some nodes are too old
	case EraseHistory:
		err = f.EraseHistory(ctx)
	case Delete, DeleteTenants:
		// Removed is set once the stored state reflects a manifest without the database. i is valid here, because a database
		// that is neither declared nor stored was refused above.
		if c.Declared || c.tenant != nil || summary.Databases[i].Removed.IsZero() || s.cfg.Groups.OnHold(v, g) {
			return nil, group.Errorf(http.StatusConflict, "database %s is in use: deploy %s without it first, and wait for the rollout to finish", c.Database, c.Function)
		}
		if err = s.dropTenants(ctx, c); err != nil || c.Operation == DeleteTenants {
			break
		}
		drop := &store.Command{ID: store.NewRequestID(g.Now()), Ops: []store.Op{{Kind: store.OpDropDatabase, Bucket: c.Database}}}

		// needsSpace is false, so that a database can be deleted while the disk is nearly full.
		_, err = s.cfg.Groups.Write(ctx, g, drop, false)
	default:
		return nil, group.Errorf(http.StatusBadRequest, "%s does not know the operation %.40q: upgrade that node", s.cfg.Self, c.Operation)
	}
	if err != nil {
		return nil, explain(c, err)
	}

	text, err := json.Marshal(result)
	return io.NopCloser(bytes.NewReader(append(text, '\n'))), err
}

// openFile returns a database with its name in the store. The file is only a handle: it reads nothing yet and needs no closing.
func (s *Admin) openFile(ctx context.Context, g *replica.Group, c AdminCommand) (_ *pagedb.File, name string, err error) {
	var declared perigee.Database
	name, _, _ = strings.Cut(c.Database, "/")
	if fn := s.cfg.View().Desired.Functions[c.Function]; fn != nil {
		declared, _ = manifest.FindStored(fn.Live.Manifest.SQL, name)
	}

	options := pagedb.Options{Undo: pagedb.UndoAssured, MaxSize: int64(declared.Size)}
	if c.NoUndo {
		options.Undo = pagedb.UndoNever
	}

	usesContents := c.Operation == Export || c.Operation == Import || c.Operation == Restore
	switch {
	case c.tenant != nil:
		options.MustExist = true
		if options.Epoch, err = s.cfg.Catalog.Admit(ctx, g, c.tenant); err == nil {
			name, err = c.tenant.Database()
		}
	case declared.Many && usesContents:
		err = group.Errorf(http.StatusConflict, "%s has a database for each tenant: name one, as in %[1]s/TENANT", name)
	}
	return s.cfg.Pages.Open(g, name, options), name, err
}

// dropTenants deletes the databases that a catalog lists, before the catalog is deleted. It does nothing for another database.
func (s *Admin) dropTenants(ctx context.Context, c AdminCommand) error {
	found, err := s.cfg.Catalog.HasDatabases(ctx, tenant.Set{Function: c.Function, Database: c.Database})
	if !found {
		return CatalogError(err)
	}

	err = s.cfg.Objects.DropNamespace(ctx, c.Function, perigee.TenantNamespace(c.Database))
	if e, ok := errors.AsType[*group.StatusError](err); ok && e.Status == http.StatusNotFound { // an earlier attempt has dropped it
		return nil
	}
	return err
}

func parsePoint(c AdminCommand) (p pagedb.Point, err error) {
	if c.At == "" && c.Operation != Restore {
		return p, nil
	}
	if p.Bookmark, err = pagedb.ParseBookmark(c.At); err != nil {
		p.Time, err = time.Parse(time.RFC3339, c.At)
	}
	if err != nil {
		return p, group.Errorf(http.StatusBadRequest, "invalid parameter at=%.60q: expected a bookmark or a time in RFC 3339 format", c.At)
	}
	return p, nil
}

// export waits for the first bytes, so that most failures are errors rather than truncated files.
func export(ctx context.Context, c AdminCommand, f *pagedb.File, p pagedb.Point) (io.ReadCloser, error) {
	r, w := io.Pipe()
	go func() { // ends when the result is closed
		var err error
		if c.At == "" {
			_, err = f.Export(ctx, w)
		} else {
			_, err = f.ExportAt(ctx, w, p)
		}
		w.CloseWithError(err)
	}()
	file := bufio.NewReader(r)
	if _, err := file.Peek(1); err != nil && err != io.EOF {
		return nil, explain(c, err)
	}
	return struct {
		io.Reader
		io.Closer
	}{file, r}, nil
}

func replace(ctx context.Context, c AdminCommand, f *pagedb.File, p pagedb.Point) (r sqlapi.Replacement, err error) {
	var before, after pagedb.Bookmark
	if c.Operation == Import {
		before, after, err = f.Import(ctx, c.File)
	} else {
		before, after, err = f.Restore(ctx, p)
	}
	if err != nil {
		return r, err
	}
	if _, err := f.Resolve(ctx, pagedb.Point{Bookmark: before}); err == nil {
		r.Before = before.String()
	}
	r.After = after.String()
	h, _ := history(ctx, f) // the change is made, so a failure only leaves Until unknown
	for _, p := range h.UndoPoints {
		if p.Bookmark == r.Before {
			r.Until = p.Until
		}
	}
	return r, nil
}

func history(ctx context.Context, f *pagedb.File) (sqlapi.History, error) {
	r, err := f.Reach(ctx)
	h := sqlapi.History{
		Since:      r.Since,
		Bytes:      r.Bytes,
		MaxAge:     perigee.Duration(r.Limits.Age),
		MaxBytes:   r.Limits.Size,
		UndoPoints: []sqlapi.UndoPoint{},
	}
	for _, p := range r.Points {
		h.UndoPoints = append(h.UndoPoints, sqlapi.UndoPoint{
			Bookmark: pagedb.Bookmark{Number: r.Oldest.Number, Version: p.Version}.String(),
			Bytes:    int64(p.Pages) * pagedb.PageSize,
			Replaced: p.Replaced,
			Until:    p.Expires,
		})
	}
	return h, err
}

// explain returns a final error for the operator.
func explain(c AdminCommand, err error) error {
	status, advice := http.StatusConflict, ""
	switch known, ok := errors.AsType[*group.StatusError](err); {
	case errors.As(err, new(pagedb.NoUndoError)):
		status, advice = http.StatusInsufficientStorage, ", or save an export and proceed with --no-undo"
	case errors.Is(err, pagedb.ErrNoHistory):
		advice = "; `perigee sql history` lists what can be restored"
	case errors.Is(err, pagedb.ErrFull):
		status = http.StatusInsufficientStorage
	case ok:
		return known
	case errors.Is(err, pagedb.ErrUnknown):
		status, advice = http.StatusServiceUnavailable, "; check the outcome with `perigee sql ls`"
	case errors.Is(err, objectdb.ErrMoved), errors.Is(err, objectdb.ErrMoving), errors.As(err, new(*objectdb.ElsewhereError)):
		status, advice = http.StatusServiceUnavailable, "; try again"
	case errors.Is(err, replica.ErrNotLeader), errors.Is(err, store.ErrClosed):
		status, advice = http.StatusServiceUnavailable, "; the primary has changed, so try again"
	case errors.Is(err, pagedb.ErrInvalid):
		status = http.StatusBadRequest
	}
	return group.Errorf(status, "database %s of %s: %v%s", c.Database, c.Function, err, advice)
}

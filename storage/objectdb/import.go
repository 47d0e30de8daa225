package objectdb

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// An import sends each object to its directory, which passes it on if it lives elsewhere. So no object waits for a lookup.
const (
	// operationImport has an archive as its body, and the parameters namespace and hops.
	operationImport = "import"
	maxImportHops   = 4

	// maxImporting is how many commits of an import may be in flight. They share their round trips.
	maxImporting = 128
)

// importResult ends the response to an import, which starts before the outcome is known.
type importResult struct {
	Objects int    `json:"objects"`
	Error   string `json:"error,omitempty"`
}

// ImportNamespace stores the objects of an archive that WriteArchive has written, and returns their number. It replaces those
// with the same IDs, and leaves the others alone.
func (s *Service) ImportNamespace(ctx context.Context, function, namespace string, archive io.Reader) (objects int, err error) {
	directoryOf := func(id objectid.ID) (uint16, error) { return s.ensureDirectory(ctx, Ref{function, namespace, id}) }
	objects, err = SplitArchive(archive, directoryOf, func(cell uint16, part io.Reader) (int, error) {
		return s.sendArchive(ctx, group.Key{Function: function, Cell: cell}, namespace, 0, part)
	})
	if _, ok := errors.AsType[*group.StatusError](err); err != nil && !ok {
		err = group.Errorf(http.StatusBadRequest, "%v", err)
	}
	return objects, err
}

// ensureDirectory creates an object's directory if necessary, because an archive may come from another function.
func (s *Service) ensureDirectory(ctx context.Context, ref Ref) (uint16, error) {
	cell, j := ref.origin()
	if j != JurisdictionOf(ref.ID) {
		return 0, fmt.Errorf("an object with the jurisdiction %q is from another namespace, so it would lose its jurisdiction: import it into its own class", JurisdictionOf(ref.ID))
	}
	if err := s.CheckJurisdiction(j); err != nil {
		return 0, err
	}
	if _, exists := group.Directory(s.view(), ref.Function, j); !exists {
		if _, err := s.groups.Cells().EnsureCell(ctx, ref.Function, s.groups.Self().ID, j); err != nil {
			return 0, fmt.Errorf("import an object with the jurisdiction %q: %w", j, err)
		}
	}
	if cell != 0 {
		return cell, s.groups.Cells().EnsureDirectory(ctx, group.Key{Function: ref.Function, Cell: cell})
	}
	return s.Directory(ref)
}

func (s *Service) sendArchive(ctx context.Context, key group.Key, namespace string, hops int, archive io.Reader) (int, error) {
	if hops > maxImportHops {
		return 0, errors.New("an object keeps moving: repeat the import")
	}
	if _, err := s.NamespacesIn(ctx, key); err != nil { // waits for a failover, which a stream cannot do
		return 0, err
	}
	query := url.Values{"namespace": {namespace}, "hops": {strconv.Itoa(hops)}}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/?"+query.Encode(), io.NopCloser(archive))
	if err != nil {
		return 0, err
	}
	r.ContentLength = -1
	call := &group.Call{Kind: s.kind, Function: key.Function, Cell: key.Cell, Name: operationImport, Request: r}
	result, err := decode[importResult](group.SuccessfulBody(s.groups.Route(call)))
	if err == nil && result.Error != "" {
		err = group.Errorf(http.StatusBadRequest, "%s", result.Error)
	}
	return result.Objects, err
}

func (s *Service) serveImport(g *replica.Group, r *http.Request) *http.Response {
	return stream(r, func(w io.Writer) error {
		_, err := io.WriteString(w, "\n") // sends the head, for which the caller waits only briefly
		if err != nil {
			return err
		}
		in := importer{Service: s, group: g, namespace: r.URL.Query().Get("namespace")}
		in.hops, _ = strconv.Atoi(r.URL.Query().Get("hops")) // the first request has none
		var result importResult
		result.Objects, err = in.run(r.Context(), r.Body)
		s.NoteReplaced(g, Ref{Function: group.KeyOf(g).Function, Namespace: in.namespace})
		if err != nil {
			result.Error = err.Error()
		}
		_, _ = io.Copy(io.Discard, r.Body) // an HTTP/1 server cannot end a full-duplex call with an unread body
		return json.NewEncoder(w).Encode(result)
	})
}

// importer stores an archive in a cell that this node leads.
type importer struct {
	*Service
	group     *replica.Group
	namespace string
	hops      int // the number of cells that have passed the archive on

	inFlight []pagedb.Pending
	durable  int
}

// run returns the number of objects that are durable.
func (in *importer) run(ctx context.Context, archive io.Reader) (int, error) {
	own := group.KeyOf(in.group)
	others := NewSplitter(func(cell uint16, part io.Reader) (int, error) {
		return in.sendArchive(ctx, group.Key{Function: own.Function, Cell: cell}, in.namespace, in.hops+1, part)
	})
	err := ReadArchive(archive, func(h *tar.Header, id objectid.ID, pages io.Reader) error {
		contents, err := parseEntry(h, pages)
		if err != nil {
			return err
		}
		ref := Ref{own.Function, in.namespace, id}
		cell, err := in.nextCell(ctx, ref)
		if err != nil {
			return err
		}
		if cell != own.Cell {
			return others.Add(cell, h, pages)
		}
		if err := others.EndIdleParts(h.Size); err != nil {
			return err
		}
		pending, err := in.replace(ctx, in.group, ref, contents)
		if err != nil {
			return fmt.Errorf("import %s: %w", h.Name, err)
		}
		in.inFlight = append(in.inFlight, pending)
		return in.settle(ctx, maxImporting)
	})
	err = cmp.Or(err, in.settle(ctx, 0), others.Close())
	if t, err := in.termOf(in.group); err == nil {
		t.alarms.expect(longAgo)
	}
	return in.durable + others.Stored, err
}

// nextCell returns the cell that most likely owns an object.
func (in *importer) nextCell(ctx context.Context, ref Ref) (uint16, error) {
	waiting, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	_, err := in.AwaitOwns(waiting, in.group, ref)
	elsewhere, isElsewhere := errors.AsType[*ElsewhereError](err)
	switch {
	case !isElsewhere:
		return group.KeyOf(in.group).Cell, err
	case in.hops == 0:
		return elsewhere.Cell, nil
	}
	owner, err := in.FindOwner(ctx, ref) // it is moving
	return owner.Cell, err
}

// settle waits until at most keep commits are in flight.
func (in *importer) settle(ctx context.Context, keep int) error {
	for len(in.inFlight) > keep {
		if err := in.inFlight[0].Wait(ctx); err != nil {
			return err
		}
		in.inFlight = in.inFlight[1:]
		in.durable++
	}
	return nil
}

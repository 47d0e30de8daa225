package objectdb

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	defaultPageSize = 100
	maxPageSize     = 1000
	maxShownBytes   = 4 << 10 // bytes of a value that an operator sees
)

// unknownOperation begins the refusal of a newer command, in every release.
const unknownOperation = "the primary does not know the operation"

// inspection is an operator's command on a cell's leader.
type inspection struct {
	*Service
	command
	group *replica.Group
	ref   Ref
}

// serve implements group.Kind.Serve.
func (s *Service) serve(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	if err := g.Barrier(ctx); err != nil {
		return nil, err
	}
	r := call.Request
	if call.Name == operationImport {
		return s.serveImport(g, r), nil
	}
	in := inspection{Service: s, group: g}
	body, _ := r.GetBody() // it is in memory
	if err := json.NewDecoder(body).Decode(&in.command); err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid command: %v", err)
	}
	in.ref, in.Limit = Ref{call.Function, in.Namespace, in.ID}, min(cmp.Or(max(in.Limit, 0), defaultPageSize), maxPageSize)
	if call.Name == "export" {
		if _, err := in.object(); err != nil {
			return nil, CommandError(err)
		}
		return stream(r, func(w io.Writer) error {
			_, err := in.copy().Export(r.Context(), w)
			return cmp.Or(err, in.checkOwner())
		}), nil
	}
	result, err := in.run(ctx, call.Name)
	if err != nil {
		return nil, CommandError(err)
	}
	return group.RespondJSON(r, result)
}

// stream returns a response whose body write produces. write fails once the body is closed.
func stream(r *http.Request, write func(io.Writer) error) *http.Response {
	body, w := io.Pipe()
	go func() { w.CloseWithError(write(w)) }()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: -1, Body: body, Request: r}
}

func (in inspection) run(ctx context.Context, operation string) (any, error) {
	switch operation {
	case "namespaces":
		return in.namespaces()
	case "list":
		return in.list()
	case "drop":
		return nil, in.drop(ctx)
	case "delete":
		return nil, in.delete(ctx)
	case "owner":
		ownership, err := in.Owns(in.group, in.ref)
		return ownership.Placement, err
	}
	object, err := in.object()
	if err != nil {
		return nil, err
	}
	result, err := in.examine(ctx, operation, object)
	return result, cmp.Or(in.checkOwner(), err)
}

// checkOwner follows a read, because an object that has just left looks empty.
func (in inspection) checkOwner() error {
	_, err := in.Owns(in.group, in.ref)
	return err
}

func (in inspection) examine(ctx context.Context, operation string, object Object) (any, error) {
	switch operation {
	case "inspect":
		return in.details(ctx, object)
	case "keys":
		return in.keys(ctx)
	case "query":
		return in.read(ctx, &sqlrun.Call{Request: &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: in.SQL}}, Each: true}})
	case "find":
		return object, nil
	case "report":
		var result any
		err := in.withReader(ctx, object, func(r Reader) (err error) {
			result, err = in.report(r, in.Request)
			return err
		})
		return result, err
	}
	return nil, group.Errorf(http.StatusBadRequest, "%s %.40q: upgrade that node", unknownOperation, operation)
}

func (in inspection) namespaces() ([]Namespace, error) {
	summary, err := in.group.Summary()
	if err != nil {
		return nil, err
	}
	list := []Namespace{}
	for _, n := range summary.Namespaces {
		list = append(list, Namespace{n.Name, n.Objects, n.Alarms, n.Bytes, n.HistoryBytes, n.Created, n.Removed})
	}
	return list, nil
}

func errNoNamespace(function, namespace string) error {
	return group.Errorf(http.StatusNotFound, "%s has stored no objects in the namespace %.140q", function, namespace)
}

func (in inspection) describe(tx *store.Tx, d *store.Database) Object {
	details := tx.ObjectDetails(d)
	owner := tx.Owner(store.ObjectDatabase(in.Namespace, details.ID))
	return Object{formatID(details.ID), details.Name, d.Size(), d.Created, d.Modified, details.Alarm.At(), details.Retries, owner.Placement}
}

func (in inspection) list() (Page, error) {
	var after *ID
	if in.After != nil {
		id, err := ParseID(*in.After)
		after = &id
		if err != nil {
			return Page{}, group.Errorf(http.StatusBadRequest, "%v", err)
		}
	}
	page := Page{Objects: []Object{}}
	err := in.group.View(func(tx *store.Tx) error {
		n := tx.Namespace(in.Namespace)
		if n == nil {
			return errNoNamespace(in.ref.Function, in.Namespace)
		}
		for d := range tx.Objects(n, after) {
			if len(page.Objects) == in.Limit {
				page.Next = page.Objects[in.Limit-1].ID
				break
			}
			page.Objects = append(page.Objects, in.describe(tx, d))
		}
		return nil
	})
	return page, err
}

func (in inspection) delete(ctx context.Context) error {
	pending, err := in.replace(ctx, in.group, in.ref, archived{})
	if err == nil {
		err = pending.Wait(ctx)
	}
	if errors.Is(err, pagedb.ErrUnknown) { // another attempt does no harm
		return replica.ErrNotLeader
	}
	return err
}

func (in inspection) drop(ctx context.Context) error {
	if in.declarationsOf(in.view(), in.ref.Function).inUse(in.Namespace) {
		return group.Errorf(http.StatusConflict, "the namespace %s is in use: deploy %s with its class deleted first, and wait for the rollout to finish", in.Namespace, in.ref.Function)
	}
	t, err := in.termOf(in.group)
	if err != nil {
		return err
	}
	return t.propose(ctx, store.Op{Kind: store.OpDropNamespace, Bucket: in.Namespace})
}

func (in inspection) object() (o Object, err error) {
	err = in.group.View(func(tx *store.Tx) error {
		d := tx.Database(in.ref.database())
		if d == nil {
			return errNotStored(in.ref)
		}
		o = in.describe(tx, d)
		return nil
	})
	return o, cmp.Or(in.checkOwner(), err)
}

// copy returns the committed pages of the object. Reading them never delays its instance.
func (in inspection) copy() *pagedb.File {
	return pagedb.OpenCopy(in.group, in.ref.database(), pagedb.Options{})
}

func (in inspection) read(ctx context.Context, c *sqlrun.Call) ([]sqlapi.Result, error) {
	f := in.copy()
	if err := f.Begin(ctx, false); err != nil {
		return nil, err
	}
	defer f.End()
	// The connections of objects must not cache statements that only an operator may run.
	session := in.newSession(Ref{Function: in.ref.Function + "/operator"}, f)
	defer session.Close()
	switch out := session.Run(ctx, c); {
	case out.NeedsWrite:
		return nil, group.Errorf(http.StatusBadRequest, "only the object itself can change its database: use statements that read")
	case out.Error != nil:
		return nil, group.Errorf(http.StatusBadRequest, "%v", out.Error)
	default:
		return out.Results, nil
	}
}

func (in inspection) readDirect(ctx context.Context, statements func(sqlrun.Direct)) error {
	_, err := in.read(ctx, &sqlrun.Call{Request: &sqlapi.Request{}, Direct: statements})
	return err
}

func (in inspection) details(ctx context.Context, o Object) (Details, error) {
	bookmark, err := pagedb.Position(in.group, in.ref.database())
	if err != nil {
		return Details{}, err
	}
	result := Details{Object: o, Tables: []string{}, Bookmark: bookmark.String()}
	err = in.readDirect(ctx, func(d sqlrun.Direct) {
		d.Exec("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name", func(row sqlrun.Row) bool {
			if name := string(row.Bytes(0)); !strings.HasPrefix(name, sqlrun.ReservedPrefix) && !strings.HasPrefix(name, "sqlite_") {
				result.Tables = append(result.Tables, name)
			}
			return true
		})
		if hasTable(d, keyTable) {
			d.Exec("SELECT count(*) FROM "+keyTable, func(row sqlrun.Row) bool { result.Keys = row.Int(0); return false })
		}
	})
	return result, err
}

func (in inspection) keys(ctx context.Context) (KeyPage, error) {
	page := KeyPage{Entries: []Entry{}}
	err := in.readDirect(ctx, func(d sqlrun.Direct) {
		if !hasTable(d, keyTable) {
			return
		}
		Range{StartAfter: in.After, Prefix: in.Prefix}.scan(d, func(row sqlrun.Row) bool {
			if n := len(page.Entries); n >= in.Limit && page.Entries[n-1].Key != "" { // the empty key cannot continue a listing
				page.Next = page.Entries[n-1].Key
				return false
			}
			value := row.Bytes(1)
			value = value[min(1, len(value)):] // the version of the format
			page.Entries = append(page.Entries, Entry{string(row.Bytes(0)), len(value), strings.ToValidUTF8(string(value[:min(len(value), maxShownBytes)]), "")})
			return true
		})
	})
	return page, err
}

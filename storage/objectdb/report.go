package objectdb

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

// Reader lets the node read the committed data of an object. That neither wakes nor delays the object.
type Reader struct {
	sqlrun.Direct
	Name       string // the object's
	RestoredAt int64  // see store.Restore.At
}

// HasTable reports whether the object has created a table.
func (r Reader) HasTable(name string) bool { return hasTable(r.Direct, name) }

// Scan calls each with the values of the keys that have a prefix. Its argument is valid only during the call.
func (r Reader) Scan(prefix string, each func(value []byte)) {
	if r.HasTable(keyTable) {
		Range{Prefix: prefix}.scan(r.Direct, func(row sqlrun.Row) bool { each(row.Bytes(1)); return true })
	}
}

// Get returns the value of a key, or "".
func (r Reader) Get(key string) (value string) {
	if r.HasTable(keyTable) {
		r.Exec(selectValue, func(row sqlrun.Row) bool { value = string(row.Bytes(0)); return false }, key)
	}
	return value
}

// Read calls read with an object of a cell that this node leads, unless the cell does not store it. Read does not wake an
// idle group, so a node that has just been deposed can see old data.
func (s *Service) Read(ctx context.Context, g *replica.Group, ref Ref, read func(Reader) error) error {
	in := inspection{Service: s, group: g, ref: ref}
	object, err := in.object()
	if err == nil {
		return in.withReader(ctx, object, read)
	}
	if hasStatus(err, http.StatusNotFound) || IsElsewhere(CommandError(err)) {
		return nil
	}
	return err
}

func (in inspection) withReader(ctx context.Context, object Object, read func(Reader) error) error {
	var errRead error
	err := in.readDirect(ctx, func(d sqlrun.Direct) {
		errRead = read(Reader{d, object.Name, in.group.Status().Settings.Restore.At})
	})
	return cmp.Or(err, errRead)
}

// HandleReports sets the function that answers Report on the leader of an object's cell. It must be called together with
// HandleAlarms.
func (s *Service) HandleReports(report func(r Reader, request []byte) (any, error)) {
	s.report = report
}

// ErrNoReports means that the leader of an object's cell runs release 0.10 or an earlier one.
var ErrNoReports = errors.New("the primary does not report on objects")

// Report returns the answer of the function from HandleReports to a request about an object. It works like the methods in admin.go.
func (s *Service) Report(ctx context.Context, ref Ref, request json.RawMessage) (json.RawMessage, error) {
	result, err := decode[json.RawMessage](s.sendToOwner(ctx, ref, "report", command{Request: request}))
	if hasStatus(err, http.StatusBadRequest) && strings.Contains(err.Error(), unknownOperation) {
		return nil, ErrNoReports
	}
	return result, err
}

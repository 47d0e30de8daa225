package objectdb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// The methods of this file work on any node that may hold the function's state, after Register. Their errors are
// group.StatusError.

// Namespace describes the stored objects of a class.
type Namespace struct {
	Name         string    `json:"name"`
	Objects      int64     `json:"objects"`
	Alarms       int64     `json:"alarms"`
	Bytes        int64     `json:"bytes"`
	HistoryBytes int64     `json:"history_bytes"`
	Created      time.Time `json:"created"`
	Removed      time.Time `json:"removed,omitzero"` // when the class was deleted
}

// Object describes a stored object.
type Object struct {
	ID           string    `json:"id"`
	Name         string    `json:"name,omitempty"`
	Size         int64     `json:"size"`
	Created      time.Time `json:"created"`
	Modified     time.Time `json:"modified"`
	Alarm        time.Time `json:"alarm,omitzero"`
	AlarmRetries int       `json:"alarm_retries,omitempty"`
	Placement    Placement `json:"placement,omitzero"`
}

// Page is a part of a namespace.
type Page struct {
	Objects []Object `json:"objects"`
	Next    string   `json:"next,omitempty"` // the argument after for the next page; "" at the end
}

// Details describes an object with its contents.
type Details struct {
	Object
	Keys     int64    `json:"keys"`
	Tables   []string `json:"tables"`
	Bookmark string   `json:"bookmark"`
}

// KeyPage is a part of an object's keys.
type KeyPage struct {
	Entries []Entry `json:"entries"`
	Next    string  `json:"next,omitempty"` // as in Page
}

// Entry is a key with the start of its value.
type Entry struct {
	Key   string `json:"key"`
	Size  int    `json:"size"`
	Value string `json:"value"` // JSON, unless it is cut
}

// command is the body of a call to a cell's leader.
type command struct {
	Namespace string  `json:"namespace,omitempty"`
	ID        ID      `json:"id,omitzero"`
	After     *string `json:"after,omitempty"`
	Prefix    string  `json:"prefix,omitempty"`
	Limit     int     `json:"limit,omitempty"`
	SQL       string  `json:"sql,omitempty"`

	Request json.RawMessage `json:"request,omitempty"` // what a Report asks for
}

const maxCommandBytes = 2 << 20

// Register connects the Service to the groups, which enables the commands of operators, starts the alarms of the groups that
// this node leads, and retires deleted classes. It must be called before any other method.
func (s *Service) Register(groups *group.Service, view func() *perigee.View) {
	s.groups, s.view = groups, view
	s.kind = &group.Kind{
		PeerPath:    "/objectdb",
		ProcessPath: "/objectdb",
		InCells:     true,
		Confined:    func(operation string) bool { return operation != "namespaces" && operation != "drop" },
		Decode:      s.receive,
		Serve:       s.serve,
		Expire:      s.expire,
	}
	groups.Register(s.kind)
	s.registerMoves()
}

// receive implements group.Kind.Decode.
func (s *Service) receive(function, operation string, r *http.Request) (*group.Call, error) {
	if operation == operationImport {
		return &group.Call{Kind: s.kind, Function: function, Name: operation, Request: r}, nil
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxCommandBytes))
	if err != nil {
		return nil, err
	}
	return s.newCall(r.Context(), group.Main(function), operation, body), nil
}

func (s *Service) newCall(ctx context.Context, key group.Key, operation string, body []byte) *group.Call {
	c := newRepeatableCall(ctx, s.kind, key, operation, body)
	c.ReadOnly = operation != "delete" && operation != "drop"
	return c
}

func newRepeatableCall(ctx context.Context, kind *group.Kind, key group.Key, name string, body []byte) *group.Call {
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/", bytes.NewReader(body)) // the URL is valid
	return &group.Call{
		Kind:       kind,
		Function:   key.Function,
		Cell:       key.Cell,
		Name:       name,
		Request:    r,
		Repeatable: true,
	}
}

func (s *Service) send(ctx context.Context, key group.Key, operation string, c command) (io.ReadCloser, error) {
	body, _ := json.Marshal(c) // strings and numbers can be encoded
	if len(body) > maxCommandBytes {
		return nil, group.Errorf(http.StatusRequestEntityTooLarge, "the command is larger than %d MiB", maxCommandBytes>>20)
	}
	return group.SuccessfulBody(s.groups.Route(s.newCall(ctx, key, operation, body)))
}

func decode[T any](body io.ReadCloser, err error) (result T, _ error) {
	if err != nil {
		return result, err
	}
	defer body.Close()
	err = json.NewDecoder(body).Decode(&result)
	return result, err
}

func nonEmpty(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

// Namespaces is NamespacesIn for cell 0.
func (s *Service) Namespaces(ctx context.Context, function string) ([]Namespace, error) {
	return s.NamespacesIn(ctx, group.Main(function))
}

// NamespacesIn lists the namespaces in which a cell has ever stored an object, unless they were dropped. The result names no
// object, so it may leave the cell's jurisdiction.
func (s *Service) NamespacesIn(ctx context.Context, key group.Key) ([]Namespace, error) {
	return decode[[]Namespace](s.send(ctx, key, "namespaces", command{}))
}

// List is ListIn for cell 0.
func (s *Service) List(ctx context.Context, function, namespace, after string, limit int) (Page, error) {
	return s.ListIn(ctx, group.Main(function), namespace, after, limit)
}

// ListIn returns a cell's objects that follow an ID, which may be "". The limit is 100 by default, and at most 1,000.
func (s *Service) ListIn(ctx context.Context, key group.Key, namespace, after string, limit int) (Page, error) {
	if err := s.CheckJurisdiction(key.Jurisdiction()); err != nil {
		return Page{}, err
	}
	c := command{Namespace: namespace, After: nonEmpty(after), Limit: limit}
	id, _ := ParseID(after) // the cell reports an invalid one
	if j := JurisdictionOf(id); j == objectid.Anywhere || j == key.Jurisdiction() {
		return decode[Page](s.send(ctx, key, "list", c))
	}
	// The ID must not leave its jurisdiction, so the cell starts slightly earlier.
	c.After = new(formatID(ID{id[0], id[1]}))
	for after = formatID(id); ; {
		page, err := decode[Page](s.send(ctx, key, "list", c))
		page.Objects = slices.DeleteFunc(page.Objects, func(o Object) bool { return o.ID <= after })
		if err != nil || len(page.Objects) > 0 || page.Next == "" {
			return page, err
		}
		c.After = &page.Next
	}
}

// InspectIn describes an object in the given cell.
func (s *Service) InspectIn(ctx context.Context, key group.Key, ref Ref) (Details, error) {
	return decode[Details](s.send(ctx, key, "inspect", command{Namespace: ref.Namespace, ID: ref.ID}))
}

// Keys lists an object's keys, like List.
func (s *Service) Keys(ctx context.Context, ref Ref, prefix, after string, limit int) (KeyPage, error) {
	return decode[KeyPage](s.sendToOwner(ctx, ref, "keys", command{Prefix: prefix, After: nonEmpty(after), Limit: limit}))
}

// Query runs statements that only read, and returns a result for each.
func (s *Service) Query(ctx context.Context, ref Ref, sql string) ([]sqlapi.Result, error) {
	return decode[[]sqlapi.Result](s.sendToOwner(ctx, ref, "query", command{SQL: sql}))
}

// Export returns an object's database as a SQLite file, which the caller must close.
func (s *Service) Export(ctx context.Context, ref Ref) (io.ReadCloser, error) {
	return s.sendToOwner(ctx, ref, "export", command{})
}

// Delete deletes an object's database and alarm. The Storage of its instance fails with ErrDeleted.
func (s *Service) Delete(ctx context.Context, ref Ref) error {
	_, err := decode[any](s.sendToOwner(ctx, ref, "find", command{})) // separately, because a repeated deletion finds nothing
	if err == nil {
		_, err = decode[any](s.sendToOwner(ctx, ref, "delete", command{}))
	}
	return err
}

// DropNamespace deletes the objects of a class that the function no longer has. It starts only if every cell responds.
func (s *Service) DropNamespace(ctx context.Context, function, namespace string) error {
	var holders []group.Key
	for _, c := range group.Cells(s.view(), function) {
		stored, err := s.NamespacesIn(ctx, c.Key)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(stored, func(n Namespace) bool { return n.Name == namespace }) {
			holders = append(holders, c.Key)
		}
	}
	if len(holders) == 0 {
		return errNoNamespace(function, namespace)
	}
	for _, key := range slices.Backward(holders) { // directories come last, so that no object outlives its entry
		if _, err := decode[any](s.send(ctx, key, "drop", command{Namespace: namespace})); err != nil {
			return err
		}
	}
	return nil
}

// Seed is SeedGroup on the function's primary, which must be this node.
func (s *Service) Seed(ctx context.Context, function, namespace string, count int) error {
	if _, err := s.Namespaces(ctx, function); err != nil { // waits for the election
		return err
	}
	g := s.groups.ReplicaOf(s.view(), function)
	if g == nil {
		return errors.New("this node is not the primary")
	}
	return SeedGroup(ctx, g, namespace, count)
}

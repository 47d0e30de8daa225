package objectdb

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// Deployed programs contain their side of these operations, so they may be added to but never changed. The frequent ones take
// one string, which is the cheapest call for an interpreted guest.
var operations = map[string]func(*Storage, *hostcall.Call) (any, error){
	"storage.get":       opGet,
	"storage.put":       opPut,
	"storage.delete":    func(st *Storage, c *hostcall.Call) (any, error) { return st.Delete(c.Context(), c.String(0)) },
	"storage.list":      opList,
	"storage.deleteAll": func(st *Storage, c *hostcall.Call) (any, error) { return nil, st.DeleteAll(c.Context(), c.Bool(0)) },
	"storage.exec":      opExec,
	"storage.size":      func(st *Storage, c *hostcall.Call) (any, error) { return number(st.Size(c.Context())) },
	"storage.begin":     func(st *Storage, c *hostcall.Call) (any, error) { return nil, st.Begin(c.Context(), c.Bool(0)) },
	"storage.end":       func(st *Storage, c *hostcall.Call) (any, error) { return nil, st.End(c.Context(), c.Bool(0)) },
	"storage.sync":      opSync,

	"storage.getAlarm":   func(st *Storage, _ *hostcall.Call) (any, error) { return number(st.Alarm()) },
	"storage.setAlarm":   func(st *Storage, c *hostcall.Call) (any, error) { return nil, st.SetAlarm(int64(max(c.Int(0), 0))) },
	"storage.beginAlarm": func(st *Storage, c *hostcall.Call) (any, error) { return st.BeginAlarm(int64(c.Int(0))) },
	"storage.endAlarm":   func(st *Storage, c *hostcall.Call) (any, error) { return nil, st.EndAlarm(int64(c.Int(0)), c.Bool(1)) },

	"storage.bookmark": opBookmark,
	"storage.restore":  opRestore,

	"storage.restoredAt": func(st *Storage, _ *hostcall.Call) (any, error) {
		return number(st.term.group.Status().Settings.Restore.At, nil)
	},
}

// Ops returns the host operations of the storage. They are synchronous, so no other event can run during one.
func (st *Storage) Ops() hostcall.Ops {
	ops := make(hostcall.Ops, len(operations))
	for name, op := range operations {
		ops[name] = func(c *hostcall.Call) (any, error) {
			st.guest.call = c
			defer func() { st.guest.call = nil }()
			result, err := op(st, c)
			st.guest.settle()
			if e, ok := err.(*sqlapi.Error); ok {
				return nil, sqlError(e)
			}
			return result, err
		}
	}
	return ops
}

// withLease returns the context for an operation whose result may be large. Arguments count against the guest's own memory.
func (st *Storage) withLease(c *hostcall.Call) context.Context {
	groups := st.term.service.groups
	if groups == nil {
		return c.Context()
	}

	ctx, lease := groups.Buffers().Begin(c.Context(), buffers.Caller{Function: st.ref.Function})
	c.AfterReply(lease.Release)
	return ctx
}

// sqlError has the wording of Cloudflare's runtime, on which programs match.
func sqlError(e *sqlapi.Error) error {
	text := e.Message
	if strings.HasPrefix(text, "Wrong number of parameter bindings") {
		return errors.New(text)
	}
	if e.Offset >= 0 {
		text += " at offset " + strconv.Itoa(e.Offset)
	}
	if e.Code == sqlapi.CodeFull && e.Reason == "" {
		text += " (delete data, or raise size in the class's [objects] section)"
	}
	text += ": " + e.Name
	if e.ExtendedName != e.Name {
		text += " (extended: " + e.ExtendedName + ")"
	}
	return errors.New(text)
}

func number(n int64, err error) (any, error) { return float64(n), err }

// opGet implements storage.get(key), which returns null for a missing key.
func opGet(st *Storage, c *hostcall.Call) (any, error) {
	value, err := st.Get(c.Context(), c.String(0))
	if value == "" {
		return nil, err
	}
	return value, err
}

// opPut implements storage.put(lines). Each key is a line of JSON, and the next line is its value.
func opPut(st *Storage, c *hostcall.Call) (any, error) {
	var pairs []Pair
	for text := c.String(0); text != ""; {
		var p Pair
		var quoted string
		quoted, text, _ = strings.Cut(text, "\n")
		if p.Value, text, _ = strings.Cut(text, "\n"); json.Unmarshal([]byte(quoted), &p.Key) != nil || p.Value == "" {
			return nil, hostcall.Errorf(hostcall.CodeType, "storage.put: malformed entry")
		}
		if text != "" || len(pairs) > 0 { // the cache must not keep all of the text alive
			p.Value = strings.Clone(p.Value)
		}
		if err := c.Reserve(len(quoted) + len(p.Value) + cacheEntryOverhead); err != nil {
			return nil, err
		}
		pairs = append(pairs, p)
	}
	return nil, st.Put(c.Context(), pairs...)
}

// opList implements storage.list(text), where text is the JSON of a Range. It returns a JSON array in which keys and values alternate.
func opList(st *Storage, c *hostcall.Call) (any, error) {
	var r Range
	if err := json.Unmarshal(c.Bytes(0), &r); err != nil {
		return nil, hostcall.Errorf(hostcall.CodeType, "storage.list: malformed range")
	}
	list := []byte{'['}
	err := st.List(st.withLease(c), r, func(key, value []byte) {
		if len(list) > 1 {
			list = append(list, ',')
		}
		list = sqlapi.AppendText(append(sqlapi.AppendText(list, key), ','), value)
	})
	return string(append(list, ']')), err
}

// opExec implements storage.exec(text), where text is a line with the parameters as a JSON array, and then the SQL. It returns
// the JSON of [columns, rows, rows read, rows written].
func opExec(st *Storage, c *hostcall.Call) (any, error) {
	params, sql, _ := strings.Cut(c.String(0), "\n")
	script := sqlapi.Statement{SQL: sql}
	if err := json.Unmarshal([]byte(params), &script.Params); err != nil {
		return nil, hostcall.Errorf(hostcall.CodeType, "storage.exec: malformed parameters")
	}
	if token, _ := sqlapi.FirstToken(sql); token == "" {
		return nil, errors.New("SQL code did not contain a statement")
	}
	r, err := st.Exec(st.withLease(c), script)
	if err != nil {
		return nil, err
	}
	columns, _ := json.Marshal(r.Columns) // strings and numbers can be encoded
	counts, _ := json.Marshal([]int64{r.RowsRead, r.TotalChanges})
	if r.Rows == nil {
		r.Rows = []byte("[]")
	}
	return "[" + string(columns) + "," + string(r.Rows) + "," + string(counts[1:]), nil
}

// opSync implements storage.sync(), which returns an event. That never occurs after a failure, which ends the instance.
func opSync(st *Storage, _ *hostcall.Call) (any, error) {
	ticket := st.WriteTicket()
	return hostcall.Event(func() <-chan struct{} {
		switch {
		case !ticket.isDone():
			return ticket.Done()
		case ticket.Ready():
			return nil
		}
		return make(chan struct{})
	}), nil
}

// opBookmark implements storage.bookmark(time), where the time is in Unix milliseconds, or null for now.
func opBookmark(st *Storage, c *hostcall.Call) (any, error) {
	var at *pagedb.Point
	if c.Has(0) {
		at = &pagedb.Point{Time: time.UnixMilli(int64(c.Int(0)))}
	}
	b, err := st.Bookmark(c.Context(), at)
	return b.String(), err
}

// opRestore implements storage.restore(bookmark).
func opRestore(st *Storage, c *hostcall.Call) (any, error) {
	target, err := pagedb.ParseBookmark(c.String(0))
	if err != nil {
		return nil, err
	}
	undo, err := st.RestoreAtNextStart(c.Context(), target)
	return undo.String(), err
}

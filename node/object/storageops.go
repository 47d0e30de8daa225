package object

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// Deployed programs contain their side of these operations, so they may be added to but never changed. The frequent ones take
// one string, which is the cheapest call for an interpreted guest.
var storageOperations = map[string]func(*objectdb.Storage, *hostcall.Call) (any, error){
	"storage.get": opGet,
	"storage.put": opPut,
	"storage.delete": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return st.Delete(c.Context(), c.String(0))
	},
	"storage.list": opList,
	"storage.deleteAll": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return nil, st.DeleteAll(c.Context(), c.Bool(0))
	},
	"storage.exec": opExec,
	"storage.size": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return number(st.Size(c.Context()))
	},
	"storage.begin": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return nil, st.Begin(c.Context(), c.Bool(0))
	},
	"storage.end": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return nil, st.End(c.Context(), c.Bool(0))
	},
	"storage.sync": opSync,

	"storage.getAlarm": func(st *objectdb.Storage, _ *hostcall.Call) (any, error) {
		return number(st.Alarm())
	},
	"storage.setAlarm": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return nil, st.SetAlarm(int64(max(c.Int(0), 0)))
	},
	"storage.beginAlarm": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return st.BeginAlarm(int64(c.Int(0)))
	},
	"storage.endAlarm": func(st *objectdb.Storage, c *hostcall.Call) (any, error) {
		return nil, st.EndAlarm(int64(c.Int(0)), c.Bool(1))
	},

	"storage.bookmark": opBookmark,
	"storage.restore":  opRestore,

	"storage.restoredAt": func(st *objectdb.Storage, _ *hostcall.Call) (any, error) {
		return number(st.RestoredAt(), nil)
	},
}

// storageOps returns the host operations of an object's storage. They are synchronous, so no other event can run during one.
func storageOps(st *objectdb.Storage) hostcall.Ops {
	ops := make(hostcall.Ops, len(storageOperations))
	for name, op := range storageOperations {
		ops[name] = func(c *hostcall.Call) (result any, err error) {
			st.OnBehalfOf(c, func() { result, err = op(st, c) })
			if e, ok := err.(*sqlapi.Error); ok {
				return nil, sqlError(e)
			}
			return result, err
		}
	}
	return ops
}

// withLease returns the context for an operation whose result may be large. Arguments count against the guest's own memory.
func withLease(st *objectdb.Storage, c *hostcall.Call) context.Context {
	ctx, release := st.LeaseBuffers(c.Context())
	c.AfterReply(release)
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
func opGet(st *objectdb.Storage, c *hostcall.Call) (any, error) {
	value, err := st.Get(c.Context(), c.String(0))
	if value == "" {
		return nil, err
	}
	return value, err
}

// pairOverhead is the memory that an objectdb.Pair takes besides its text, in bytes.
const pairOverhead = 64

// opPut implements storage.put(lines). Each key is a line of JSON, and the next line is its value.
func opPut(st *objectdb.Storage, c *hostcall.Call) (any, error) {
	var pairs []objectdb.Pair
	for text := c.String(0); text != ""; {
		var p objectdb.Pair
		var quoted string
		quoted, text, _ = strings.Cut(text, "\n")
		if p.Value, text, _ = strings.Cut(text, "\n"); json.Unmarshal([]byte(quoted), &p.Key) != nil || p.Value == "" {
			return nil, hostcall.Errorf(hostcall.CodeType, "storage.put: malformed entry")
		}
		if text != "" || len(pairs) > 0 { // the cache must not keep all of the text alive
			p.Value = strings.Clone(p.Value)
		}
		if err := c.Reserve(len(quoted) + len(p.Value) + pairOverhead); err != nil {
			return nil, err
		}
		pairs = append(pairs, p)
	}
	return nil, st.Put(c.Context(), pairs...)
}

// opList implements storage.list(text), where text is the JSON of an objectdb.Range. It returns a JSON array in which keys and values alternate.
func opList(st *objectdb.Storage, c *hostcall.Call) (any, error) {
	var r objectdb.Range
	if err := json.Unmarshal(c.Bytes(0), &r); err != nil {
		return nil, hostcall.Errorf(hostcall.CodeType, "storage.list: malformed range")
	}
	list := []byte{'['}
	err := st.List(withLease(st, c), r, func(key, value []byte) {
		if len(list) > 1 {
			list = append(list, ',')
		}
		list = sqlapi.AppendText(append(sqlapi.AppendText(list, key), ','), value)
	})
	return string(append(list, ']')), err
}

// opExec implements storage.exec(text), where text is a line with the parameters as a JSON array, and then the SQL. It returns
// the JSON of [columns, rows, rows read, rows written].
func opExec(st *objectdb.Storage, c *hostcall.Call) (any, error) {
	params, sql, _ := strings.Cut(c.String(0), "\n")
	script := sqlapi.Statement{SQL: sql}
	if err := json.Unmarshal([]byte(params), &script.Params); err != nil {
		return nil, hostcall.Errorf(hostcall.CodeType, "storage.exec: malformed parameters")
	}
	if token, _ := sqlapi.FirstToken(sql); token == "" {
		return nil, errors.New("SQL code did not contain a statement")
	}
	r, err := st.Exec(withLease(st, c), script)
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
func opSync(st *objectdb.Storage, _ *hostcall.Call) (any, error) {
	ticket := st.WriteTicket()
	return hostcall.Event(func() <-chan struct{} {
		select {
		case <-ticket.Done():
		default:
			return ticket.Done()
		}
		if ticket.Ready() {
			return nil
		}
		return make(chan struct{})
	}), nil
}

// opBookmark implements storage.bookmark(time), where the time is in Unix milliseconds, or null for now.
func opBookmark(st *objectdb.Storage, c *hostcall.Call) (any, error) {
	var at *pagedb.Point
	if c.Has(0) {
		at = &pagedb.Point{Time: time.UnixMilli(int64(c.Int(0)))}
	}
	b, err := st.Bookmark(c.Context(), at)
	return b.String(), err
}

// opRestore implements storage.restore(bookmark).
func opRestore(st *objectdb.Storage, c *hostcall.Call) (any, error) {
	target, err := pagedb.ParseBookmark(c.String(0))
	if err != nil {
		return nil, err
	}
	undo, err := st.RestoreAtNextStart(c.Context(), target)
	return undo.String(), err
}

package sqlrun

import (
	"bytes"
	"encoding/json"
	"strconv"
	"unicode/utf8"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	maxResultBytes = 32 << 20 // of all results of a call, as JSON
	resultOverhead = 160      // the JSON of a result without rows and columns
)

// bind gives a statement its parameters, and returns those that are left for the next statement of the script.
func (r *run) bind(stmt *sqlite3.Stmt, params []json.RawMessage, named map[string]json.RawMessage, last bool) []json.RawMessage {
	wrongNumber := func() []json.RawMessage {
		r.out.Error = sqlapi.Errorf(sqlapi.CodeRange, "", "Wrong number of parameter bindings for SQL query.") // the words of D1
		return nil
	}
	for i := range stmt.BindCount() {
		text, found := json.RawMessage(nil), false
		if len(named) > 0 {
			if name := stmt.BindName(i + 1); name != "" {
				if text, found = named[name]; !found {
					text, found = named[name[1:]]
				}
			}
		}
		if !found {
			if len(params) == 0 {
				return wrongNumber()
			}
			text, params = params[0], params[1:]
		}
		value, err := sqlapi.DecodeValue(text)
		if err != nil {
			r.out.Error = sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "parameter %d: %v", i+1, err)
			return nil
		}
		if err := bindValue(stmt, i+1, value, r.call.D1); err != nil {
			r.fail(err, 0)
			return nil
		}
		r.out.Fuel += int64(len(text)) * fuelPerByte
	}
	if last && len(params) > 0 {
		return wrongNumber()
	}
	return params
}

func bindValue(stmt *sqlite3.Stmt, number int, value any, numbersAreReal bool) error {
	switch v := value.(type) {
	case int64:
		if numbersAreReal {
			return stmt.BindFloat(number, float64(v))
		}
		return stmt.BindInt64(number, v)
	case float64:
		return stmt.BindFloat(number, v)
	case string:
		if len(v) > maxRowBytes {
			return sqlite3.TOOBIG
		}
		return stmt.BindText(number, v)
	case []byte:
		if len(v) > maxRowBytes {
			return sqlite3.TOOBIG
		}
		return stmt.BindBlob(number, v)
	}
	return stmt.BindNull(number)
}

// describe adds the result of a statement that is not run.
func (r *run) describe(stmt *sqlite3.Stmt) {
	result := sqlapi.Result{Columns: []string{}, ReadOnly: stmt.ReadOnly()}
	for i := range stmt.ColumnCount() {
		result.Columns, result.Types = append(result.Columns, stmt.ColumnName(i)), append(result.Types, stmt.ColumnDeclType(i))
	}
	for i := range stmt.BindCount() {
		result.Params = append(result.Params, stmt.BindName(i+1))
	}
	r.out.Results = append(r.out.Results, result)
	r.resultBytes += resultSize(&result)
	if r.resultBytes > maxResultBytes {
		r.out.Error = sqlapi.Errorf(sqlapi.CodeTooBig, sqlapi.Limit, "the descriptions are larger than %d MiB", maxResultBytes>>20)
	}
}

// rows steps through a statement and encodes its rows.
func (r *run) rows(stmt *sqlite3.Stmt) (result sqlapi.Result, count int64) {
	more := r.next(stmt) // the first step prepares the statement again if the schema has changed
	result.Columns = make([]string, stmt.ColumnCount())
	var keys [][]byte // `"name":` for each column, if rows are encoded as objects
	for i := range result.Columns {
		result.Columns[i] = stmt.ColumnName(i)
		if r.call.Types {
			result.Types = append(result.Types, stmt.ColumnDeclType(i))
		}
		if r.call.Objects && more {
			keys = append(keys, append(sqlapi.AppendText(nil, validUTF8([]byte(result.Columns[i]))), ':'))
		}
	}

	opening, closing := byte('['), byte(']')
	if r.call.Objects {
		opening, closing = '{', '}'
	}

	// A large result is collected in parts, because one growing slice would leave four times its size as garbage.
	var parts [][]byte
	defer func() { r.partsBytes = 0 }()
	b, room := []byte{'['}, maxResultBytes-r.resultBytes
	for ; more && len(b) <= room; more = r.next(stmt) {
		count++
		if count > 1 {
			b = append(b, ',')
		}
		b = append(b, opening)
		for i := 0; i < len(result.Columns) && len(b) <= room; i++ {
			if i > 0 {
				b = append(b, ',')
			}
			if keys != nil {
				b = append(b, keys[i]...)
			}
			b = r.appendColumn(b, stmt, i)
		}
		b = append(b, closing)

		// If the call has been aborted, here or in appendColumn (Discarded), its outcome is already in r.out.
		if r.out.Discarded || !r.reserveOrAbort(len(b)) {
			return result, count
		}

		if len(b) >= partBytes {
			parts = append(parts, bytes.Clone(b))
			r.partsBytes += len(b)
			b, room = b[:0], room-len(b)
		}
	}

	r.out.Fuel += int64(r.partsBytes+len(b)) * fuelPerByte

	// abort has the connection discarded. Merely resetting a statement with RETURNING would commit its changes.
	if len(b) > room {
		r.abort(sqlapi.Errorf(sqlapi.CodeTooBig, sqlapi.Limit, "the result is larger than %d MiB: select fewer rows, for example with LIMIT", maxResultBytes>>20))
		return result, count
	}

	result.Rows = append(b, ']')
	if parts != nil {
		result.Rows = bytes.Join(append(parts, result.Rows), nil)
	}
	return result, count
}

// appendColumn appends nothing if it aborts the call.
func (r *run) appendColumn(b []byte, stmt *sqlite3.Stmt, i int) []byte {
	c := r.call
	switch stmt.ColumnType(i) {
	case sqlite3.INTEGER:
		return strconv.AppendInt(b, stmt.ColumnInt64(i), 10)
	case sqlite3.FLOAT:
		return sqlapi.AppendReal(b, stmt.ColumnFloat(i))
	case sqlite3.TEXT:
		text := stmt.ColumnRawText(i)
		if !r.reserveOrAbort(len(b) + len(text)) {
			return b
		}
		if c.D1 {
			text = validUTF8(text)
		}
		return sqlapi.AppendText(b, text)
	case sqlite3.BLOB:
		blob := stmt.ColumnRawBlob(i)
		if !r.reserveOrAbort(len(b) + len(blob)*len("255,")) {
			return b
		}
		if c.D1 && !c.Object { // an array of bytes takes 16 times the blob's size in the guest
			return sqlapi.AppendByteArray(b, blob)
		}
		return sqlapi.AppendBlob(b, blob)
	}
	return append(b, "null"...)
}

func validUTF8(text []byte) []byte {
	if utf8.Valid(text) {
		return text
	}
	return bytes.ToValidUTF8(text, []byte("\ufffd"))
}

func resultSize(r *sqlapi.Result) int {
	size := resultOverhead + len(r.Rows)
	for _, name := range r.Columns {
		size += len(name)
	}
	for _, name := range r.Types {
		size += len(name)
	}
	for _, name := range r.Params {
		size += len(name) + len(`"",`)
	}
	return size
}

package wasihttp

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"slices"
	"strconv"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// sqlConnection is a connection of Spin's SQLite interface. Statements become requests to http://<database>.sql.internal,
// so they have the same semantics and limits as the HTTP API.
type sqlConnection struct {
	database, name string

	used         bool // the node knows the connection
	lastRowID    int64
	changes      int64
	changesStale bool // the last statement may have reset changes
}

var spinSQLite2Functions = []hostFunction{
	{"[static]connection.open", "iii:", openConnection},
	{"[method]connection.execute", "iiiiii:", executeToList},
	{"[resource-drop]connection", "i:", dropResource},
}

var spinSQLite3Functions = slices.Concat(spinSQLite2Functions, []hostFunction{
	{"[method]connection.last-insert-rowid", "i:I", lastInsertRowID},
	{"[method]connection.changes", "i:I", changedRows},
}, asyncFunctions(
	hostFunction{"[static]connection.open-async", "iii:", openConnection},
	hostFunction{"[method]connection.execute-async", "iiiiii:", executeToStream},
	hostFunction{"[method]connection.last-insert-rowid-async", "i:I", lastInsertRowID},
	hostFunction{"[method]connection.changes-async", "i:I", changedRows},
))

// Cases of the error variant. sqlErrIO carries a message, and Spin uses it for every failed statement.
const (
	sqlErrNoSuchDatabase = 0
	sqlErrIO             = 4
)

// Cases of the value variant, whose payload is at offset 8.
const (
	sqlInteger = iota
	sqlReal
	sqlText
	sqlBlob
	sqlNull

	sqlValueBytes = 16
)

// openConnection (label, result) opens a connection without contacting the database.
func openConnection(c *Call, p []uint64) {
	label := c.readString(p[0], p[1])
	database, ok := c.config.Stores.database(label)
	if !ok {
		c.Log.Line(slog.LevelWarn, fmt.Appendf(nil, "there is no database %.80q: list it in sqlite_databases in spin.toml, or declare it as [sql.NAME] in perigee.toml", label))
		c.putResourceError(p[2], sqlErrNoSuchDatabase)
		return
	}
	c.putHandle(p[2], &sqlConnection{database: database, name: rand.Text()})
}

// executeToList (connection, statement, parameters, result) returns the columns and the rows.
func executeToList(c *Call, p []uint64) {
	result := p[5]
	table, err := c.executeSQL(p)
	if err != nil {
		c.putErrorText(result, sqlErrIO, err)
		return
	}

	c.putUint8(result, 0)
	c.putStrings(result+4, table.columns)
	at := c.putArray(result+12, len(table.rows), 8, 4)
	for i, row := range table.rows {
		c.putSQLRow(at+8*uint64(i), row)
	}
}

// executeToStream (connection, statement, parameters, result) returns the columns, a stream of rows and a future with the
// outcome. As in Spin, the future reports a faulty statement. Other errors, such as a failover, fail the call itself, so
// that a guest which never reads the future does not lose a valid write unnoticed.
func executeToStream(c *Call, p []uint64) {
	result := p[5]
	table, err := c.executeSQL(p)
	end := &statementOutcome{outcome: outcome{settled: true, put: c.putSQLOutcome}}
	if hasSQLiteCode(err, "SQLITE_ERROR", "SQLITE_CONSTRAINT", "SQLITE_MISMATCH") {
		end.err, err = err, nil
	}

	var release func()
	if err == nil {
		release, err = c.reserveForStream(table.size)
	}
	if err != nil {
		c.putErrorText(result, sqlErrIO, err)
		return
	}

	c.putUint8(result, 0)
	c.putStrings(result+4, table.columns)
	c.putUint32(result+12, c.addListStream(len(table.rows), 8, func(at uint64, i int) { c.putSQLRow(at, table.rows[i]) }, release))
	c.putUint32(result+16, c.addReader(futureReader, end))
}

// hasSQLiteCode reports whether SQLite itself has failed with one of the named result codes.
func hasSQLiteCode(err error, names ...string) bool {
	e, ok := errors.AsType[*sqlapi.Error](err)
	return ok && e.Reason == "" && slices.Contains(names, e.Name)
}

func (c *Call) putSQLOutcome(at uint64, err error) {
	c.putUint8(at, 0)
	if err != nil {
		c.putErrorText(at, sqlErrIO, err)
	}
}

// statementOutcome is the future of a statement. It logs an error that the guest ignores.
type statementOutcome struct {
	outcome
	read bool
}

func (o *statementOutcome) copyTo(c *Call, at, n uint64) uint64 {
	o.read = true
	return o.outcome.copyTo(c, at, n)
}

func (o *statementOutcome) close(c *Call) {
	if o.err != nil && !o.read {
		c.Log.Line(slog.LevelWarn, fmt.Appendf(nil, "a SQL statement failed, and the function did not check its result: %v", o.err))
	}
}

// sqlTable is the result of a statement. Its rows stay encoded until the guest reads them.
type sqlTable struct {
	columns []string
	rows    []json.RawMessage
	size    int64 // bytes of host memory
}

// executeSQL runs the statement in the parameters (connection, statement, parameters).
func (c *Call) executeSQL(p []uint64) (table sqlTable, _ error) {
	conn := getResource[*sqlConnection](c, p[0])
	params, err := c.readSQLValues(p[3], p[4])
	if err != nil {
		return table, err
	}
	sql := string(c.Read(c.mod, uint32(p[1]), uint32(p[2]))) // readString has the size limit of headers
	result, err := conn.execute(c, sqlapi.Statement{SQL: sql, Params: params})
	if err != nil {
		return table, err
	}

	// Inside a JSON string, these quotes would be escaped.
	if bytes.Contains(result.Rows, []byte(`{"text":`)) {
		return table, errors.New("the result has text that is not valid UTF-8: select it with CAST(column AS BLOB)")
	}

	c.Pay(len(result.Rows))
	err = json.Unmarshal(result.Rows, &table.rows)
	table.columns, table.size = result.Columns, int64(len(result.Rows)+elementOverhead*len(table.rows))
	return table, err
}

// readSQLValues encodes a list of n values as JSON.
func (c *Call) readSQLValues(list, n uint64) (values []json.RawMessage, _ error) {
	size := int64(0)
	for i := range n {
		value := c.readSQLValue(list + sqlValueBytes*i)
		size += int64(len(value) + elementOverhead)
		if size > c.config.MemoryLimit { // all values may point to the same large string
			return nil, errors.New("the parameters are larger than limits.memory: use several statements")
		}
		values = append(values, value)
	}
	return values, nil
}

func (c *Call) readSQLValue(p uint64) []byte {
	value := c.Read(c.mod, uint32(p), sqlValueBytes)
	payload := littleEndian.Uint64(value[8:])

	switch value[0] {
	case sqlInteger:
		return strconv.AppendInt(nil, int64(payload), 10)
	case sqlReal:
		return sqlapi.AppendReal(nil, math.Float64frombits(payload))
	case sqlText:
		return sqlapi.AppendText(nil, c.Read(c.mod, uint32(payload), uint32(payload>>32)))
	case sqlBlob:
		return sqlapi.AppendBlob(nil, c.Read(c.mod, uint32(payload), uint32(payload>>32)))
	case sqlNull:
	default:
		c.Trap("the type %d of a SQL value is unknown", value[0])
	}
	return []byte("null")
}

// putSQLRow writes a JSON array as a list of values.
func (c *Call) putSQLRow(p uint64, row json.RawMessage) {
	var values []json.RawMessage
	c.Must(json.Unmarshal(row, &values))

	list := c.putArray(p, len(values), sqlValueBytes, 8)
	for i, text := range values {
		value, err := sqlapi.DecodeValue(text)
		c.Must(err)

		at := list + sqlValueBytes*uint64(i)
		switch v := value.(type) {
		case int64:
			c.putUint8(at, sqlInteger)
			c.putUint64(at+8, uint64(v))
		case float64:
			c.putUint8(at, sqlReal)
			c.putUint64(at+8, math.Float64bits(v))
		case string:
			c.putUint8(at, sqlText)
			putList(c, at+8, v)
		case []byte:
			c.putUint8(at, sqlBlob)
			putList(c, at+8, v)
		default:
			c.putUint8(at, sqlNull)
		}
	}
}

func lastInsertRowID(c *Call, p []uint64) {
	p[0] = uint64(getResource[*sqlConnection](c, p[0]).lastRowID)
}

// changedRows (connection) returns how many rows the last INSERT, UPDATE or DELETE has changed. The interface has no way to
// report an error.
func changedRows(c *Call, p []uint64) {
	conn := getResource[*sqlConnection](c, p[0])
	if conn.changesStale {
		var rows [1][1]int64
		result, err := conn.execute(c, sqlapi.Statement{SQL: "SELECT changes()"})
		if err == nil {
			err = json.Unmarshal(result.Rows, &rows)
		}
		if err != nil {
			c.Trap("cannot read the number of changed rows: %v", err)
		}
		conn.changes, conn.changesStale = rows[0][0], false
	}
	p[0] = uint64(conn.changes)
}

func (conn *sqlConnection) execute(c *Call, statement sqlapi.Statement) (*sqlapi.Result, error) {
	// A result without changes does not tell a query, which keeps the count, from an update that matched no row.
	conn.changesStale = conn.changes != 0

	response, err := conn.send(c, sqlapi.Request{Statements: []sqlapi.Statement{statement}})
	conn.used = true
	if hasSQLiteCode(err, "SQLITE_CONSTRAINT") { // The node keeps the count of the last successful statement.
		conn.changes, conn.changesStale = 0, false
	}
	if err != nil {
		return nil, err
	}
	if len(response.Results) != 1 {
		return nil, fmt.Errorf("the database returned %d results for one statement", len(response.Results))
	}

	result := &response.Results[0]
	conn.lastRowID = result.LastRowID
	if result.Changes != 0 {
		conn.changes, conn.changesStale = result.Changes, false
	}
	return result, nil
}

func (conn *sqlConnection) send(c *Call, request sqlapi.Request) (*sqlapi.Response, error) {
	request.Connection = conn.name
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // escapes count towards the size limit
	if err := encoder.Encode(request); err != nil {
		return nil, err
	}

	sent, err := c.sendStoreRequest(http.NewRequest(http.MethodPost, "http://"+conn.database+".sql.internal/run", &body))
	if err != nil {
		return nil, err
	}
	_, text, err := c.readStoreResponse(sent)
	if err != nil {
		return nil, err
	}

	var response sqlapi.Response
	if json.Unmarshal(text, &response) != nil {
		return nil, fmt.Errorf("database %s: %.200s", conn.database, text)
	}
	if response.Error != nil {
		return nil, response.Error
	}
	return &response, nil
}

// drop ends an open transaction and removes temporary tables. Either occupies one of the function's few connections to
// SQLite. The node answers without waiting for the primary.
func (conn *sqlConnection) drop(c *Call) {
	if conn.used {
		_, _ = conn.send(c, sqlapi.Request{Close: true}) // otherwise it ends with the request
	}
}

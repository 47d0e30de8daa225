package sqlrun

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// setting is a pragma that belongs to a client's connection.
type setting struct {
	name    string
	initial int
	query   string // "" = the pragma itself
}

var settings = []setting{
	{name: "foreign_keys", initial: 1}, {name: "recursive_triggers"}, {name: "ignore_check_constraints"}, {name: "legacy_alter_table"},
	{name: "reverse_unordered_selects"}, {name: "query_only"}, {name: "case_sensitive_like", query: "SELECT 'a' NOT LIKE 'A'"},
}

// allowedPragmas may have an argument. They concern only the database and the current transaction.
var allowedPragmas = strings.Fields(`table_list table_info table_xinfo index_list index_info index_xinfo foreign_key_list foreign_key_check
	defer_foreign_keys quick_check integrity_check optimize incremental_vacuum user_version application_id`)

// readablePragmas may only be queried.
var readablePragmas = strings.Fields(`data_version schema_version page_count freelist_count max_page_count collation_list function_list
	module_list pragma_list compile_options database_list writable_schema`)

// tuningPragmas can be queried, but setting them has no effect. Programs set them for a local file.
var tuningPragmas = strings.Fields(`synchronous cache_size cache_spill temp_store page_size encoding auto_vacuum secure_delete automatic_index
	analysis_limit fullfsync checkpoint_fullfsync trusted_schema read_uncommitted cell_size_check threads shrink_memory soft_heap_limit`)

// answeredPragmas have no effect either, but programs expect a row from them. As in WAL mode, readers never block the writer.
var answeredPragmas = map[string]string{
	"journal_mode":       "SELECT 'wal' AS journal_mode",
	"locking_mode":       "SELECT 'normal' AS locking_mode",
	"busy_timeout":       "SELECT 5000 AS timeout",
	"mmap_size":          "SELECT 0 AS mmap_size",
	"journal_size_limit": "SELECT -1 AS journal_size_limit",
	"wal_autocheckpoint": "SELECT 0 AS wal_autocheckpoint",
	"wal_checkpoint":     "SELECT 0 AS busy, 0 AS log, 0 AS checkpointed",
}

func (c *conn) authorize(action sqlite3.AuthorizerActionCode, name, argument, schema, _ string) sqlite3.AuthorizerReturnCode {
	if c.trusted {
		return sqlite3.AUTH_OK
	}
	if c.run != nil && c.run.call.Object && !allowedInObject(action, name, argument, schema) {
		return sqlite3.AUTH_DENY
	}
	switch action {
	case sqlite3.AUTH_ATTACH:
		// SQLite reports no name if it is an expression, so no ATTACH can be allowed for its name. VACUUM attaches a
		// scratch file, and VACUUM INTO the file that it names.
		if !c.vacuuming || name != "" {
			c.denial = "SQL cannot open other databases or files"
			return sqlite3.AUTH_DENY
		}
	case sqlite3.AUTH_PRAGMA:
		return c.authorizePragma(strings.ToLower(name), argument != "")
	case sqlite3.AUTH_CREATE_TEMP_TABLE, sqlite3.AUTH_CREATE_TEMP_VIEW, sqlite3.AUTH_CREATE_TEMP_TRIGGER, sqlite3.AUTH_CREATE_TEMP_INDEX:
		c.hasTemporary = true
	case sqlite3.AUTH_INSERT: // every CREATE inserts into the schema table
		c.hasTemporary = c.hasTemporary || schema == "temp"
	}
	return sqlite3.AUTH_OK
}

// ReservedPrefix starts the names of the tables that hold an object's keys and values. It is the one that Cloudflare uses.
const ReservedPrefix = "_cf_"

func allowedInObject(action sqlite3.AuthorizerActionCode, name, argument, schema string) bool {
	reserved := func(name string) bool {
		return strings.EqualFold(name[:min(len(name), len(ReservedPrefix))], ReservedPrefix)
	}
	switch action {
	case sqlite3.AUTH_TRANSACTION, sqlite3.AUTH_SAVEPOINT,
		sqlite3.AUTH_CREATE_TEMP_TABLE, sqlite3.AUTH_CREATE_TEMP_VIEW, sqlite3.AUTH_CREATE_TEMP_TRIGGER, sqlite3.AUTH_CREATE_TEMP_INDEX:
		return false
	case sqlite3.AUTH_INSERT:
		return schema != "temp" && !reserved(name)
	case sqlite3.AUTH_READ, sqlite3.AUTH_UPDATE, sqlite3.AUTH_DELETE, sqlite3.AUTH_CREATE_TABLE, sqlite3.AUTH_CREATE_VIEW, sqlite3.AUTH_CREATE_VTABLE, sqlite3.AUTH_DROP_TABLE:
		return !reserved(name)
	case sqlite3.AUTH_CREATE_INDEX, sqlite3.AUTH_CREATE_TRIGGER, sqlite3.AUTH_ALTER_TABLE:
		return !reserved(name) && !reserved(argument)
	}
	return true
}

func (c *conn) authorizePragma(name string, hasArgument bool) sqlite3.AuthorizerReturnCode {
	switch {
	case isSetting(name):
		c.settingsChanged = true
	case slices.Contains(allowedPragmas, name):
		c.defersForeignKeys = c.defersForeignKeys || name == "defer_foreign_keys"
	case slices.Contains(readablePragmas, name) && !hasArgument:
	case slices.Contains(tuningPragmas, name):
		if hasArgument {
			return sqlite3.AUTH_IGNORE
		}
	case answeredPragmas[name] != "":
		c.substitute = answeredPragmas[name]
		return sqlite3.AUTH_IGNORE
	default:
		c.denial = fmt.Sprintf("PRAGMA %.40s is not available", name)
		return sqlite3.AUTH_DENY
	}
	return sqlite3.AUTH_OK
}

func (c *conn) allowVacuum(allowed bool) {
	attached := 0
	c.vacuuming = allowed
	if allowed {
		attached = 1
	}
	c.sqlite.Limit(sqlite3.LIMIT_ATTACHED, attached)
}

func isSetting(name string) bool {
	return slices.ContainsFunc(settings, func(s setting) bool { return s.name == name })
}

func checkSettings(values map[string]int) *sqlapi.Error {
	for name, value := range values {
		if !isSetting(name) || (value != 0 && value != 1) {
			return sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "pragmas: %.40q cannot be set to %d", name, value)
		}
	}
	return nil
}

func (s setting) valueIn(values map[string]int) int {
	if value, ok := values[s.name]; ok {
		return value
	}
	return s.initial
}

// applySettings gives the connection a client's settings.
func (r *run) applySettings(values map[string]int) {
	for _, s := range settings {
		if value := s.valueIn(values); value != s.valueIn(r.conn.settings) {
			r.internal(fmt.Sprintf("PRAGMA %s = %d", s.name, value))
		}
	}
	if r.conn.settingsChanged {
		r.readSettings()
	}
}

// readSettings asks SQLite for the settings. A pragma can fail to change one, as foreign_keys does in a transaction.
func (r *run) readSettings() {
	c := r.conn
	var values map[string]int
	for _, s := range settings {
		query := s.query
		if query == "" {
			query = "PRAGMA " + s.name
		}
		p, err := c.prepare(query)
		if err == nil && !r.next(p.stmt) {
			err = cmp.Or[error](p.stmt.Err(), sqlite3.INTERNAL)
		}
		if err != nil {
			r.fail(err, 0)
			r.out.Discarded = true
			return
		}
		if value := p.stmt.ColumnInt(0); value != s.initial {
			if values == nil {
				values = map[string]int{}
			}
			values[s.name] = value
		}
		c.release(p)
	}
	c.settings, c.settingsChanged = values, false
}

package sql

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// options are the settings of a data source name.
type options struct {
	dialect      Dialect
	path         string
	jurisdiction string         // that a tenant's database must have; "" = any
	pragmas      map[string]int // the flags that the node keeps for a connection
	otherPragmas []string       // run when a connection opens

	location      *time.Location // nil = keep the offset of each time
	timeLayout    string         // "" = time.Time.String
	timeUnit      time.Duration  // if not 0, times are stored as integers of this unit
	integerToTime bool           // integers in a time column are read as times
	textToTime    bool           // text in a column without a type is read as a time if it is one
}

// flagPragmas are sent with each call.
var flagPragmas = strings.Fields(`foreign_keys recursive_triggers case_sensitive_like ignore_check_constraints legacy_alter_table
	reverse_unordered_selects query_only`)

// tuningPragmas have no effect on a replicated database, so they need no round trip.
var tuningPragmas = strings.Fields(`journal_mode synchronous busy_timeout cache_size temp_store mmap_size locking_mode
	wal_autocheckpoint journal_size_limit`)

// pragmaOptions lists the options that stand for a pragma. The later one of two aliases wins.
var pragmaOptions = []struct{ option, pragma string }{
	{"_foreign_keys", "foreign_keys"}, {"_fk", "foreign_keys"}, {"_recursive_triggers", "recursive_triggers"}, {"_rt", "recursive_triggers"},
	{"_case_sensitive_like", "case_sensitive_like"}, {"_cslike", "case_sensitive_like"}, {"_query_only", "query_only"},
	{"_ignore_check_constraints", "ignore_check_constraints"}, {"_defer_foreign_keys", "defer_foreign_keys"}, {"_defer_fk", "defer_foreign_keys"},
	{"_auto_vacuum", "auto_vacuum"}, {"_vacuum", "auto_vacuum"}, {"_secure_delete", "secure_delete"}, {"_writable_schema", "writable_schema"},
}

var (
	timeFormats = map[string]string{"sqlite": timeLayouts[0], "datetime": time.DateTime, "string_no_monotonic": stringLayout}
	timeUnits   = map[string]time.Duration{"unix": time.Second, "unix_milli": time.Millisecond, "unix_micro": time.Microsecond, "unix_nano": time.Nanosecond}
	flagValues  = map[string]int{"0": 0, "no": 0, "false": 0, "f": 0, "off": 0, "1": 1, "yes": 1, "true": 1, "t": 1, "on": 1}
)

// parseDSN reads a path or a file: URI with options. Like the other drivers, it ignores options that it does not know.
func parseDSN(dsn string, dialect Dialect) (o options, err error) {
	name, rawQuery, _ := strings.Cut(dsn, "?")
	query, err := url.ParseQuery(rawQuery)
	if uri, ok := strings.CutPrefix(name, "file:"); ok && err == nil {
		name, err = url.PathUnescape(strings.TrimPrefix(uri, "//localhost"))
	}
	o = options{
		dialect:       dialect,
		path:          name,
		jurisdiction:  query.Get("jurisdiction"),
		pragmas:       map[string]int{},
		timeLayout:    timeLayouts[0],
		integerToTime: dialect != Modernc,
	}
	if err == nil {
		err = o.apply(query)
	}
	if err != nil {
		return o, fmt.Errorf("sql: cannot open %q: %w", name, err)
	}
	return o, nil
}

func (o *options) apply(query url.Values) error {
	if o.path == "" || o.path == ":memory:" || query.Get("mode") == "memory" || query.Get("vfs") == "memdb" {
		return errors.New(`in-memory databases are not available: add [sql.main] with file = "app.db" to perigee.toml, and open that file`)
	}
	for _, option := range []string{"vfs", "_auth", "_auth_user", "_key"} {
		if query.Has(option) {
			return fmt.Errorf("a replicated database does not support the option %s: remove it", option)
		}
	}
	if o.dialect != Perigee {
		o.pragmas["foreign_keys"] = 0 // SQLite's own default
	}
	var pragmas []string
	for _, p := range pragmaOptions {
		if value := query.Get(p.option); value != "" {
			pragmas = append(pragmas, p.pragma+"="+value)
		}
	}
	if o.dialect != Mattn {
		pragmas = append(pragmas, query["_pragma"]...)
	}
	if query.Get("mode") == "ro" || query.Get("immutable") == "1" {
		pragmas = append(pragmas, "query_only=1")
	}
	for _, pragma := range pragmas {
		if err := o.addPragma(pragma); err != nil {
			return err
		}
	}
	return o.applyTimeOptions(query)
}

// addPragma takes the forms name=value and name(value).
func (o *options) addPragma(pragma string) error {
	words := strings.FieldsFunc(strings.ToLower(pragma), func(r rune) bool { return strings.ContainsRune(`=() '"`, r) })
	switch {
	case len(words) == 2 && slices.Contains(tuningPragmas, words[0]):
	case len(words) == 2 && slices.Contains(flagPragmas, words[0]):
		value, ok := flagValues[words[1]]
		if !ok {
			return fmt.Errorf("invalid value %q for %s: expected on or off", words[1], words[0])
		}
		o.pragmas[words[0]] = value
	default:
		o.otherPragmas = append(o.otherPragmas, pragma)
	}
	return nil
}

func (o *options) applyTimeOptions(query url.Values) (err error) {
	zone := query.Get("_loc")
	if o.dialect == Modernc {
		zone, o.timeLayout = query.Get("_timezone"), ""
	}
	if strings.EqualFold(zone, "auto") {
		zone = "Local"
	}
	if zone != "" {
		if o.location, err = time.LoadLocation(zone); err != nil {
			return err
		}
	}
	if o.dialect == Mattn {
		return nil
	}
	var flag int
	if err := errors.Join(choose(query, "_time_format", timeFormats, &o.timeLayout), choose(query, "_time_integer_format", timeUnits, &o.timeUnit)); err != nil {
		return err
	}
	for option, target := range map[string]*bool{"_inttotime": &o.integerToTime, "_texttotime": &o.textToTime} {
		if query.Get(option) != "" {
			err = errors.Join(err, choose(query, option, flagValues, &flag))
			*target = flag == 1
		}
	}
	return err
}

// choose sets target to the choice that an option names, if the option is present.
func choose[T any](query url.Values, option string, choices map[string]T, target *T) error {
	name := query.Get(option)
	if value, ok := choices[strings.ToLower(name)]; ok {
		*target = value
	} else if name != "" {
		return fmt.Errorf("unknown value %q for %s", name, option)
	}
	return nil
}

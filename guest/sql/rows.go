package sql

import (
	"database/sql"
	"database/sql/driver"
	"io"
	"math"
	"reflect"
	"strings"
	"time"
)

// rows iterates over a result, which has arrived completely.
type rows struct {
	result  *result
	options *options
	read    int // number of rows that Next has returned

	declared []string // the types of the columns, in upper case
}

func newRows(res *result, o *options) *rows {
	declared := make([]string, len(res.Types))
	for i, name := range res.Types {
		declared[i] = strings.ToUpper(name)
	}
	return &rows{result: res, options: o, declared: declared}
}

func (r *rows) Columns() []string { return r.result.Columns }
func (r *rows) Close() error      { return nil }

func (r *rows) Next(values []driver.Value) error {
	if r.read == len(r.result.Rows) {
		return io.EOF
	}
	for i, raw := range r.result.Rows[r.read] {
		value, err := decode(raw)
		if err != nil {
			return err
		}
		values[i] = r.options.convert(value, r.declared[i])
	}
	r.read++
	return nil
}

func (r *rows) ColumnTypeDatabaseTypeName(i int) string {
	if r.options.dialect == Mattn {
		return r.result.Types[i]
	}
	return r.declared[i]
}

// ColumnTypeNullable reports that any column may be null, since outer joins override the table's constraint.
func (r *rows) ColumnTypeNullable(int) (nullable, ok bool) { return true, true }

func (r *rows) ColumnTypeLength(i int) (length int64, ok bool) {
	switch r.current(i).(type) {
	case string, []byte:
		if r.options.dialect == Modernc {
			return math.MaxInt64, true
		}
	}
	return 0, false
}

// current returns a value of the current row, which is the first one until Next is called.
func (r *rows) current(i int) driver.Value {
	if len(r.result.Rows) == 0 {
		return nil
	}
	value, _ := decode(r.result.Rows[max(r.read-1, 0)][i]) // Next reports the error
	return value
}

func (r *rows) ColumnTypeScanType(i int) reflect.Type {
	declared := r.declared[i]
	if r.options.dialect != Modernc {
		return reflect.TypeOf(nullableType(declared))
	}
	value := r.current(i)
	_, isInteger := value.(int64)
	_, isText := value.(string)
	switch {
	case isInteger && declared == "BOOLEAN":
		value = false
	case (isInteger || (isText && r.options.textToTime)) && (isTimeType(declared) || declared == "TIME"):
		value = time.Time{}
	}
	return reflect.TypeOf(value)
}

// nullableType returns a value into which a column with a declared type can be scanned.
func nullableType(declared string) any {
	has := func(part string) bool { return strings.Contains(declared, part) }
	switch {
	case has("INT"):
		return sql.NullInt64{}
	case declared == "TEXT" || declared == "CLOB" || has("CHAR"):
		return sql.NullString{}
	case declared == "BLOB":
		return sql.RawBytes{}
	case declared == "REAL" || declared == "FLOAT" || declared == "NUMERIC" || has("DOUBLE") || has("DECIMAL"):
		return sql.NullFloat64{}
	case isTimeType(declared) || declared == "TIMESTAMP WITH TIME ZONE":
		return sql.NullTime{}
	case declared == "BOOLEAN":
		return sql.NullBool{}
	}
	return new(any)
}

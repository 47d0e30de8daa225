package sql

import (
	"bytes"
	"database/sql/driver"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// timeLayouts are the formats that SQLite's date functions read. The first is used for writing.
var timeLayouts = []string{
	"2006-01-02 15:04:05.999999999-07:00", "2006-01-02T15:04:05.999999999-07:00", "2006-01-02 15:04:05.999999999",
	"2006-01-02T15:04:05.999999999", "2006-01-02 15:04", "2006-01-02T15:04", time.DateOnly,
}

// stringLayout is the format of time.Time.String, without the monotonic clock.
const stringLayout = "2006-01-02 15:04:05.999999999 -0700 MST"

func (o *options) bind(query string, args []driver.NamedValue) (s boundStatement, err error) {
	for _, arg := range args {
		value, err := o.encode(arg.Value)
		switch {
		case err != nil:
			return s, err
		case arg.Name == "":
			s.Params = append(s.Params, value)
		case s.Named == nil:
			s.Named = map[string]json.RawMessage{arg.Name: value}
		default:
			s.Named[arg.Name] = value
		}
	}
	s.SQL = query
	if o.dialect != Mattn && len(s.Params) > 0 {
		s.SQL = numberParameters(query)
	}
	return s, nil
}

// numberParameters replaces $1 with ?1. To SQLite, $1 is a name, whose position is that of its first use.
func numberParameters(query string) string {
	if !strings.Contains(query, "$") {
		return query
	}
	b := []byte(query)
	skip := func(from int, end string) int {
		if n := strings.Index(query[from:], end); n >= 0 {
			return from + n + len(end)
		}
		return len(query)
	}
	for i := 0; i < len(b); {
		switch rest := query[i:]; {
		case rest[0] == '\'' || rest[0] == '"' || rest[0] == '`':
			i = skip(i+1, rest[:1])
		case rest[0] == '[':
			i = skip(i+1, "]")
		case strings.HasPrefix(rest, "--"):
			i = skip(i+2, "\n")
		case strings.HasPrefix(rest, "/*"):
			i = skip(i+2, "*/")
		default:
			word := rest[:len(rest)-len(strings.TrimLeftFunc(rest, isNameRune))]
			if len(word) > 1 && word[0] == '$' && word[1] != '0' && strings.Trim(word[1:], "0123456789") == "" {
				b[i] = '?'
			}
			i += max(len(word), 1)
		}
	}
	return string(b)
}

func isNameRune(r rune) bool {
	return r == '$' || r == '_' || r >= utf8.RuneSelf || ('0' <= r && r <= '9') || ('a' <= r|0x20 && r|0x20 <= 'z')
}

func (o *options) encode(value driver.Value) (json.RawMessage, error) {
	switch v := value.(type) {
	case nil:
		return []byte("null"), nil
	case bool:
		return strconv.AppendBool(nil, v), nil
	case int64:
		return strconv.AppendInt(nil, v, 10), nil
	case float64:
		switch {
		case math.IsNaN(v): // as in SQLite
			return o.encode(nil)
		case math.IsInf(v, 0):
			return fmt.Appendf(nil, "%ge999", math.Copysign(9, v)), nil
		}
		return strconv.AppendFloat(nil, v, 'e', -1, 64), nil // the exponent distinguishes it from an integer
	case string:
		if !utf8.ValidString(v) {
			return encodeBytes("text", []byte(v)), nil
		}
		return appendString(make([]byte, 0, len(v)+2), v), nil
	case []byte:
		if v == nil {
			return o.encode(nil)
		}
		return encodeBytes("blob", v), nil
	case time.Time:
		return o.encode(o.fromTime(v))
	}
	return nil, fmt.Errorf("sql: unsupported argument of type %T", value)
}

func encodeBytes(kind string, b []byte) []byte {
	return append(base64.StdEncoding.AppendEncode([]byte(`{"`+kind+`":"`), b), `"}`...)
}

func (o *options) fromTime(t time.Time) driver.Value {
	if o.timeUnit != 0 {
		return t.Unix()*int64(time.Second/o.timeUnit) + int64(t.Nanosecond())/int64(o.timeUnit)
	}
	if o.dialect == Modernc {
		t = o.inLocation(t)
	}
	if o.timeLayout == "" {
		return t.String()
	}
	return t.Format(o.timeLayout)
}

// decode converts a value of a result to one of SQLite's five types.
func decode(raw json.RawMessage) (driver.Value, error) {
	switch {
	case raw[0] == 'n':
		return nil, nil
	case raw[0] == '"':
		return decodeString(raw)
	case raw[0] == '{':
		var v struct{ Blob, Text []byte }
		if err := json.Unmarshal(raw, &v); err != nil || v.Blob != nil {
			return v.Blob, err
		}
		return string(v.Text), nil
	case isReal(raw):
		f, err := strconv.ParseFloat(string(raw), 64)
		if math.IsInf(f, 0) {
			err = nil
		}
		return f, err
	}
	return strconv.ParseInt(string(raw), 10, 64)
}

func decodeString(raw json.RawMessage) (string, error) {
	if bytes.IndexByte(raw, '\\') < 0 {
		return string(raw[1 : len(raw)-1]), nil
	}
	var s string
	err := json.Unmarshal(raw, &s)
	return s, err
}

func isReal(number json.RawMessage) bool {
	for _, c := range number {
		if c == '.' || c == 'e' || c == 'E' {
			return true
		}
	}
	return false
}

func isTimeType(declared string) bool {
	return declared == "DATE" || declared == "DATETIME" || declared == "TIMESTAMP"
}

// convert applies the declared type of a column, in upper case, to a value.
func (o *options) convert(value driver.Value, declared string) driver.Value {
	isTime := isTimeType(declared) || (o.dialect != Modernc && declared == "TIMESTAMP WITH TIME ZONE")
	switch v := value.(type) {
	case int64:
		if isTime && o.integerToTime {
			return o.inLocation(o.integerTime(v).UTC())
		}
		if declared == "BOOLEAN" && o.dialect != Modernc {
			return v > 0
		}
	case string:
		if isTime || (declared == "" && o.textToTime) {
			if t, ok := o.parseTime(v); ok || o.dialect == Mattn { // That driver reads other text as the zero time.
				return o.inLocation(t)
			}
		}
	}
	return value
}

func (o *options) integerTime(n int64) time.Time {
	switch {
	case o.timeUnit == time.Nanosecond:
		return time.Unix(0, n)
	case o.timeUnit == time.Microsecond:
		return time.UnixMicro(n)
	case n > 1e12 || n < -1e12 || (o.timeUnit == time.Millisecond && o.dialect == Perigee):
		return time.UnixMilli(n)
	}
	return time.Unix(n, 0)
}

func (o *options) parseTime(text string) (time.Time, bool) {
	zone := time.UTC
	local, isUTC := strings.CutSuffix(text, "Z")
	if o.dialect == Modernc && o.location != nil && !isUTC {
		zone = o.location
	}
	for _, layout := range timeLayouts {
		if t, err := time.ParseInLocation(layout, local, zone); err == nil {
			return t, true
		}
	}
	text, _, _ = strings.Cut(text, " m=")
	t, err := time.Parse(stringLayout, text)
	return t, err == nil
}

func (o *options) inLocation(t time.Time) time.Time {
	if o.location == nil {
		return t
	}
	return t.In(o.location)
}

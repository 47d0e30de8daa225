package hrana

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// value is an argument of a statement.
type value struct {
	Type   string          `json:"type"`
	Value  json.RawMessage `json:"value"`
	Base64 *string         `json:"base64"`
}

// parameter returns the value in the form of package sqlapi.
func (v *value) parameter() (json.RawMessage, *Error) {
	switch {
	case v.Type == "null":
		return json.RawMessage("null"), nil
	case v.Type == "text" && bytes.HasPrefix(v.Value, []byte(`"`)):
		return v.Value, nil
	case v.Type == "integer":
		if n, err := strconv.ParseInt(strings.Trim(string(v.Value), `"`), 10, 64); err == nil {
			return strconv.AppendInt(nil, n, 10), nil
		}
	case v.Type == "float":
		if f, err := strconv.ParseFloat(string(v.Value), 64); err == nil || errors.Is(err, strconv.ErrRange) {
			return sqlapi.AppendReal(nil, f), nil
		}
	case v.Type == "blob" && v.Base64 != nil:
		if data, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(*v.Base64, "=")); err == nil {
			return sqlapi.AppendBlob(nil, data), nil
		}
	}
	return nil, errorf("ARGS_INVALID", "invalid argument of the type %.20q: %.40s", v.Type, v.Value)
}

func columnsOf(r *sqlapi.Result) []column {
	columns := make([]column, len(r.Columns))
	for i, name := range r.Columns {
		columns[i].Name = name
		if i < len(r.Types) && r.Types[i] != "" {
			columns[i].Type = &r.Types[i]
		}
	}
	return columns
}

// convertRows translates the rows of a sqlapi.Result, which are valid JSON without spaces. It subtracts their size from room,
// and stops once that is negative. Decoding them would take many times their size.
func convertRows(text []byte, room *int) []json.RawMessage {
	const rowOverhead = 64 // the memory of a row besides its text
	rows := []json.RawMessage{}
	var row []byte
	for i := 1; i < len(text)-1 && *room >= 0; {
		length := 1
		switch text[i] {
		case '[':
			row = append(row[:0], '[')
		case ',':
			row = append(row, ',')
		case ']':
			rows = append(rows, bytes.Clone(append(row, ']')))
			*room -= len(row) + rowOverhead
		default:
			row, length = appendValue(row, text[i:])
		}
		i += length
	}
	return rows
}

// appendValue translates the value with which text starts, and returns its length there.
func appendValue(b, text []byte) (_ []byte, length int) {
	if text[0] == '"' {
		length = stringLength(text)
		return append(append(append(b, `{"type":"text","value":`...), text[:length]...), '}'), length
	}
	length = bytes.IndexAny(text, ",]")
	text = text[:length]
	encoded, isBlob := bytes.CutPrefix(text, []byte(`{"blob":"`))
	switch {
	case text[0] == 'n':
		b = append(b, `{"type":"null"`...)
	case isBlob: // some clients refuse padding
		b = append(append(append(b, `{"type":"blob","base64":"`...), bytes.TrimRight(encoded, `="}`)...), '"')
	case text[0] == '{': // the protocol has no text that is not UTF-8
		decoded, _ := sqlapi.DecodeValue(text) // sqlapi has encoded it
		invalid, _ := decoded.(string)
		b = sqlapi.AppendText(append(b, `{"type":"text","value":`...), []byte(strings.ToValidUTF8(invalid, "\ufffd")))
	case bytes.ContainsAny(text, ".e"):
		b = append(append(b, `{"type":"float","value":`...), text...)
	default:
		b = append(append(append(b, `{"type":"integer","value":"`...), text...), '"')
	}
	return append(b, '}'), length
}

// stringLength returns the length of the JSON string with which text starts, including its quotes.
func stringLength(text []byte) int {
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}

package sqlapi

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"
)

// DecodeValue converts a JSON value to nil, int64, float64, string or []byte. A number is a float64 if it has a fraction
// or an exponent, or does not fit into an int64.
func DecodeValue(text []byte) (any, error) {
	if len(text) == 0 {
		return nil, nil
	}
	switch text[0] {
	case 'n':
		return nil, nil
	case 't':
		return int64(1), nil
	case 'f':
		return int64(0), nil
	case '"':
		var s string
		err := json.Unmarshal(text, &s)
		return s, err
	case '[':
		b := []byte{}
		if json.Unmarshal(text, &b) != nil {
			return nil, errors.New("an array must consist of integers from 0 to 255")
		}
		return b, nil
	case '{':
		var v struct{ Blob, Text []byte }
		if json.Unmarshal(text, &v) != nil || (v.Blob == nil) == (v.Text == nil) {
			return nil, errors.New(`an object must be {"blob": BASE64} or {"text": BASE64}`)
		}
		if v.Blob != nil {
			return v.Blob, nil
		}
		return string(v.Text), nil
	}
	if n, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		return n, nil
	}
	f, err := strconv.ParseFloat(string(text), 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) { // 9e999 stands for infinity
		return nil, fmt.Errorf("invalid value %.40q", text)
	}
	return f, nil
}

// AppendReal appends a number so that DecodeValue reads it as a float64.
func AppendReal(b []byte, f float64) []byte {
	switch {
	case math.IsInf(f, 1):
		return append(b, "9e999"...)
	case math.IsInf(f, -1):
		return append(b, "-9e999"...)
	case math.IsNaN(f):
		return append(b, "null"...)
	}
	start := len(b)
	if b = strconv.AppendFloat(b, f, 'g', -1, 64); !bytes.ContainsAny(b[start:], ".e") {
		b = append(b, ".0"...)
	}
	return b
}

// AppendText appends text, which need not be valid UTF-8.
func AppendText(b, text []byte) []byte {
	if !utf8.Valid(text) {
		return append(base64.StdEncoding.AppendEncode(append(b, `{"text":"`...), text), `"}`...)
	}
	const hex = "0123456789abcdef"
	b = append(b, '"')
	start := 0
	for i, c := range text {
		switch {
		case c == '"' || c == '\\':
			b, start = append(append(b, text[start:i]...), '\\', c), i+1
		case c == '\n':
			b, start = append(append(b, text[start:i]...), '\\', 'n'), i+1
		case c < ' ':
			b, start = append(append(b, text[start:i]...), '\\', 'u', '0', '0', hex[c>>4], hex[c&15]), i+1
		}
	}
	return append(append(b, text[start:]...), '"')
}

// AppendBlob appends a blob.
func AppendBlob(b, blob []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(b, `{"blob":"`...), blob), `"}`...)
}

// AppendByteArray appends a blob as D1 returns it.
func AppendByteArray(b, blob []byte) []byte {
	b = append(b, '[')
	for i, c := range blob {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendUint(b, uint64(c), 10)
	}
	return append(b, ']')
}

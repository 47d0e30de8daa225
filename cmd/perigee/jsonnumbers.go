package main

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// addNumbers adds a numeric key after each size and duration in encoded, which is the compact JSON form of v. Sizes and
// durations are released as text, such as "64MiB" and "1.321ms", which scripts cannot compare. Manifests stay as they
// are, because their keys are those of perigee.toml.
func addNumbers(encoded []byte, v reflect.Value) []byte {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() || v.Type() == reflect.TypeFor[perigee.Manifest]() {
		return encoded
	}
	switch kind := v.Kind(); {
	case encoded[0] == '[' && (kind == reflect.Slice || kind == reflect.Array):
		var items []json.RawMessage
		if json.Unmarshal(encoded, &items) != nil || len(items) != v.Len() {
			return encoded // the type has its own encoding
		}
		parts := make([][]byte, len(items))
		for i, item := range items {
			parts[i] = addNumbers(item, v.Index(i))
		}
		return joinJSON('[', parts, ']')
	case encoded[0] == '{' && (kind == reflect.Struct || kind == reflect.Map):
		return addNumbersToObject(encoded, v)
	}
	return encoded
}

func addNumbersToObject(encoded []byte, v reflect.Value) []byte {
	values := jsonMembers(v)
	in := json.NewDecoder(bytes.NewReader(encoded))
	var parts [][]byte
	for _, err := in.Token(); in.More(); {
		start := in.InputOffset()
		token, errKey := in.Token()
		quotedKey := bytes.TrimPrefix(encoded[start:in.InputOffset()], []byte(","))
		var value json.RawMessage
		if err != nil || errKey != nil || in.Decode(&value) != nil {
			return encoded // unreachable: the input comes from the encoder
		}
		key, _ := token.(string)
		parts = append(parts, bytes.Join([][]byte{quotedKey, addNumbers(value, values[key])}, []byte(":")))
		if name, number := numericMember(key, values[key]); v.Kind() == reflect.Struct && name != "" && !values[name].IsValid() {
			parts = append(parts, []byte(strconv.Quote(name)+":"+number))
		}
	}
	return joinJSON('{', parts, '}')
}

// jsonMembers returns the fields of a struct or the entries of a map by their JSON keys.
func jsonMembers(v reflect.Value) map[string]reflect.Value {
	members := map[string]reflect.Value{}
	if v.Kind() == reflect.Map {
		for key, value := range v.Seq2() {
			members[key.String()] = value
		}
		return members
	}
	var embedded []reflect.Value
	for field, value := range v.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if inner := reflect.Indirect(value); field.Anonymous && name == "" && inner.Kind() == reflect.Struct {
			embedded = append(embedded, inner)
		} else if name != "" {
			members[name] = value
		}
	}
	for _, inner := range embedded {
		for name, value := range jsonMembers(inner) {
			if _, hidden := members[name]; !hidden {
				members[name] = value
			}
		}
	}
	return members
}

// numericMember returns the numeric key and its value for a size or a duration, or "" for any other value.
func numericMember(key string, v reflect.Value) (name, number string) {
	if v = reflect.Indirect(v); !v.IsValid() {
		return "", ""
	}
	switch v.Type() {
	case reflect.TypeFor[perigee.Bytes]():
		if strings.HasSuffix(key, "bytes") {
			return key + "_count", strconv.FormatInt(v.Int(), 10)
		}
		return key + "_bytes", strconv.FormatInt(v.Int(), 10)
	case reflect.TypeFor[perigee.Duration](), reflect.TypeFor[perigee.Offset]():
		return key + "_ms", strconv.FormatFloat(float64(v.Int())/float64(time.Millisecond), 'f', -1, 64)
	}
	return "", ""
}

func joinJSON(open byte, parts [][]byte, end byte) []byte {
	return append(append([]byte{open}, bytes.Join(parts, []byte(","))...), end)
}

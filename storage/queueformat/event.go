package queueformat

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// BatchType is the media type of a JSON array of CloudEvents (JSON format 1.0.2, section 4).
const BatchType = "application/cloudevents-batch+json"

// StructuredType is the media type of a single CloudEvent in structured mode.
const StructuredType = "application/cloudevents+json"

// encodingAttribute is the extension attribute that carries a message's Content-Encoding in JSON.
const encodingAttribute = "contentencoding"

// EventID returns the ID as it appears in a batch. It differs from ID for messages stored by releases that
// did not decode the Ce-Id header.
func (m *Message) EventID() string { return cmp.Or(DecodeAttribute(m.Header.Get("Ce-Id")), m.ID) }

// Event returns the request headers that deliver the message as a CloudEvent in binary mode (HTTP binding 1.0).
func (m *Message) Event(function, line string) http.Header {
	h := http.Header{"Ce-Type": {"dev.perigee.queue"}, "Ce-Source": {"/functions/" + function + "/queue/" + line}, "Ce-Time": {m.Sent.Format(time.RFC3339Nano)}}
	maps.Copy(h, m.Header)
	// If the sender used CloudEvents binary mode, the ID is delivered exactly as it was sent, because not all SDKs
	// decode percent-encoded headers.
	h["Ce-Specversion"], h["Ce-Id"] = []string{"1.0"}, []string{cmp.Or(m.Header.Get("Ce-Id"), encodeAttribute(m.ID))}
	h["Ce-Try"] = []string{strconv.Itoa(m.Tries + 1)}
	return h
}

// Batch encodes messages as a request body of BatchType.
func Batch(function, line string, list []*Message) ([]byte, error) {
	out := make([]map[string]any, 0, len(list))
	for _, m := range list {
		event := map[string]any{}
		for name, values := range m.Event(function, line) {
			if attribute, ok := strings.CutPrefix(name, "Ce-"); ok && attribute != "Data" && attribute != "Data_base64" {
				event[strings.ToLower(attribute)] = DecodeAttribute(values[0])
			}
		}
		event["try"] = m.Tries + 1
		kind := m.Header.Get("Content-Type")
		if kind != "" {
			event["datacontenttype"] = kind
		}
		switch encoding := strings.Join(m.Header["Content-Encoding"], ", "); {
		case encoding != "":
			event[encodingAttribute], event["data_base64"] = encoding, m.Body
		case isJSON(kind) && json.Valid(m.Body) && utf8.Valid(m.Body):
			event["data"] = json.RawMessage(m.Body)
		case !isJSON(kind) && kind != "" && utf8.Valid(m.Body):
			event["data"] = string(m.Body)
		case len(m.Body) > 0:
			event["data_base64"] = m.Body
		}
		out = append(out, event)
	}
	return json.Marshal(out)
}

// isJSON reports whether a media type is JSON.
func isJSON(contentType string) bool {
	kind, _, _ := mime.ParseMediaType(contentType)
	return kind == "application/json" || strings.HasSuffix(kind, "+json")
}

// ParseBatch parses a body of BatchType. It sets the ID, Header and Body of each message.
func ParseBatch(b []byte) ([]*Message, error) {
	var events []map[string]json.RawMessage
	if err := json.Unmarshal(trimBOM(b), &events); err != nil {
		return nil, fmt.Errorf("invalid batch, expected a JSON array of CloudEvents: %w", err)
	}
	var out []*Message
	for i, event := range events {
		m, err := parseEvent(event)
		if err != nil {
			return nil, fmt.Errorf("event %d of the batch: %w", i+1, err)
		}
		out = append(out, m)
	}
	return out, nil
}

// ParseStructured parses a body of StructuredType. It sets the ID, Header and Body of the message.
func ParseStructured(b []byte) (*Message, error) {
	var event map[string]json.RawMessage
	if err := json.Unmarshal(trimBOM(b), &event); err != nil {
		return nil, fmt.Errorf("invalid CloudEvent, expected a JSON object: %w", err)
	}
	m, err := parseEvent(event)
	if err != nil {
		return nil, fmt.Errorf("invalid CloudEvent: %w", err)
	}
	return m, nil
}

func trimBOM(b []byte) []byte { return bytes.TrimPrefix(b, []byte("\uFEFF")) }

func parseEvent(event map[string]json.RawMessage) (*Message, error) {
	if event == nil {
		return nil, errors.New("expected a JSON object, got null")
	}

	m := &Message{Header: http.Header{}}
	for name, raw := range event {
		if err := m.setAttribute(name, raw); err != nil {
			return nil, err
		}
	}

	data, encoded := event["data"], event["data_base64"]
	if string(encoded) == "null" {
		encoded = nil
	}

	isString := data != nil && data[0] == '"'
	switch kind := m.Header.Get("Content-Type"); {
	case data != nil && string(data) != "null" && encoded != nil:
		return nil, errors.New("data and data_base64 are both set: use only one")
	case encoded != nil:
		return m, json.Unmarshal(encoded, &m.Body)
	case isString && kind != "" && !isJSON(kind):
		var text string
		err := json.Unmarshal(data, &text)
		m.Body = []byte(text)
		return m, err
	case data != nil:
		m.Body = data
		if kind == "" {
			m.Header.Set("Content-Type", "application/json")
		}
	}
	return m, nil
}

// setAttribute stores one member of a JSON event as the message's ID or as a header. It skips the event's data.
func (m *Message) setAttribute(name string, raw json.RawMessage) error {
	if !utf8.Valid(raw) {
		return fmt.Errorf("%.40q is not valid UTF-8", name)
	}
	value := string(raw) // numbers and booleans keep their JSON spelling
	if raw[0] == '"' {
		if err := json.Unmarshal(raw, &value); err != nil {
			return err
		}
	}

	validName := name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
	isScalar := raw[0] != '{' && raw[0] != '['
	switch {
	case string(raw) == "null", name == "data", name == "data_base64", name == "specversion":
	case name == "id":
		m.ID = value
	case (name == "datacontenttype" || name == encodingAttribute) && strings.ContainsFunc(value, unicode.IsControl):
		return fmt.Errorf("%s contains a control character", name)
	case name == encodingAttribute:
		m.Header.Set("Content-Encoding", value)
	case name == "datacontenttype":
		m.Header.Set("Content-Type", value)
	case !validName || !isScalar:
		return fmt.Errorf("invalid attribute %.40q: the name may contain only a-z and 0-9, and the value must be a string, number or boolean", name)
	default:
		m.Header.Set("Ce-"+name, encodeAttribute(value))
	}
	return nil
}

// encodeAttribute percent-encodes an attribute for a header (HTTP binding, section 3.1.3.2).
func encodeAttribute(s string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		visible := ' ' < c && c < 0x7f
		if !visible || c == '"' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// DecodeAttribute decodes the value of a ce- header: it removes HTTP quoting, then percent-encoding (HTTP
// binding, section 3.1.3.2). A value such as "100%" from a sender that does not encode is taken literally.
func DecodeAttribute(s string) string {
	if len(s) > 2 && s[0] == '"' && s[len(s)-1] == '"' {
		var b strings.Builder
		for i := 1; i < len(s)-1; i++ {
			if s[i] == '\\' && i < len(s)-2 {
				i++
			}
			b.WriteByte(s[i])
		}
		s = b.String()
	}
	if decoded, err := url.PathUnescape(s); err == nil && utf8.ValidString(decoded) {
		return decoded
	}
	return s
}

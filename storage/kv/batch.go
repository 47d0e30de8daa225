package kv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

// The node that receives a batch checks it against the sender's manifest and translates it into a store.Command. The
// primary applies the command and returns the store.Result as JSON.

const (
	commandMediaType   = "application/vnd.perigee.command"
	maxBatchOperations = 1000
	maxAttributeBytes  = 4 << 10 // maximum length of a media type or a message ID
)

// batchOperation is an element of the request to POST /?batch.
type batchOperation struct {
	Op     string          `json:"op"`
	Bucket string          `json:"bucket"`
	Key    string          `json:"key"`
	ETag   json.RawMessage `json:"etag"`
	Value  *string         `json:"value"`
	Base64 []byte          `json:"base64"`
	Type   string          `json:"type"`
	TTL    json.RawMessage `json:"ttl"`
	Delta  *json.Number    `json:"delta"`
	Queue  string          `json:"queue"`
	ID     string          `json:"id"`
	Delay  string          `json:"delay"`
}

// fieldsByBatchOp lists the fields that each operation accepts, besides op.
var fieldsByBatchOp = map[string][]string{
	"check":  {"bucket", "key", "etag"},
	"put":    {"bucket", "key", "value", "base64", "type", "ttl"},
	"add":    {"bucket", "key", "delta", "ttl"},
	"delete": {"bucket", "key"},
	"send":   {"queue", "value", "base64", "type", "id", "delay"},
}

// batchResult is the outcome of one operation.
type batchResult struct {
	ETag  string `json:"etag,omitempty"`
	Value string `json:"value,omitempty"` // a string, because JavaScript's numbers have only 53 bits
	ID    string `json:"id,omitempty"`
}

func isBatch(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.TrimPrefix(r.URL.Path, "/") == "" && r.URL.Query().Has("batch")
}

func (s *Service) doBatch(function, bucket string, r *http.Request) (*http.Response, error) {
	if len(r.Header.Values("If-Match"))+len(r.Header.Values("If-None-Match")) > 0 {
		return nil, badRequest("a batch takes no If-Match or If-None-Match: add a check operation")
	}
	operations, err := parseBatch(bodyOf(r))
	if err != nil {
		return nil, err
	}
	c, results := &store.Command{}, make([]batchResult, len(operations))
	for i := range operations {
		op, err := s.batchOpToStoreOp(r, function, bucket, &operations[i])
		if p, ok := errors.AsType[*group.StatusError](err); ok {
			return nil, group.Errorf(p.Status, "operation %d: %s", i+1, p.Text)
		} else if err != nil {
			return nil, err
		}
		c.Ops, results[i].ID = append(c.Ops, op), operations[i].ID
	}
	r.Header.Set("Content-Type", commandMediaType)
	setBody(r, c.Encode())
	resp, err := s.admitAndRoute(function, bucket, r)
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	var result store.Result
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil || len(result.Ops) > len(results) {
		return nil, group.UnavailableError(s.newCall(function, bucket, r), fmt.Errorf("the primary's response to the batch is incomplete: %w", err))
	}
	for i, one := range result.Ops {
		switch c.Ops[i].Kind {
		case store.OpAdd:
			results[i].Value = strconv.FormatInt(one.Number, 10)
			fallthrough
		case store.OpPut:
			results[i].ETag = one.Version.ETag()
		}
	}
	return group.RespondJSON(r, map[string]any{"results": results})
}

func encodeBatchResult(r *http.Request, c *store.Command, result store.Result) (*http.Response, error) {
	if err := failureError(c.Ops, result); err != nil {
		return nil, err
	}
	return group.RespondJSON(r, result)
}

func parseBatch(body []byte) ([]batchOperation, error) {
	if len(body) > nats.MaxValue {
		return nil, errTooLarge
	}
	if !utf8.Valid(body) {
		return nil, badRequest("invalid batch: the body is not UTF-8: put binary values in base64")
	}
	var batch struct {
		Operations []json.RawMessage `json:"operations"`
	}
	in := json.NewDecoder(strict.NewTextReader(bytes.NewReader(body)))
	in.DisallowUnknownFields()
	err := in.Decode(&batch)
	if _, end := in.Token(); err == nil && end != io.EOF {
		err = errors.New("more data follows the JSON object")
	}
	if err != nil || batch.Operations == nil {
		return nil, badRequest(`invalid batch: %v: send {"operations": [...]}`, cmp.Or(err, errors.New("the field \"operations\" is missing")))
	}
	if len(batch.Operations) > maxBatchOperations {
		return nil, group.Errorf(http.StatusRequestEntityTooLarge, "the batch has %d operations, but the limit is %d: split it", len(batch.Operations), maxBatchOperations)
	}
	operations := make([]batchOperation, len(batch.Operations))
	for i, raw := range batch.Operations {
		var fields map[string]json.RawMessage
		if err := cmp.Or(json.Unmarshal(raw, &fields), json.Unmarshal(raw, &operations[i])); err != nil {
			return nil, badRequest("operation %d is invalid: %v", i+1, err)
		}
		accepted := fieldsByBatchOp[operations[i].Op]
		if accepted == nil {
			return nil, badRequest("operation %d: unknown op %.20q: use check, put, add, delete or send", i+1, operations[i].Op)
		}
		for name := range fields {
			if name != "op" && !slices.Contains(accepted, name) {
				return nil, badRequest("operation %d: %s has no field %.20q: it takes %s", i+1, operations[i].Op, name, strings.Join(accepted, ", "))
			}
		}
	}
	return operations, nil
}

// batchOpToStoreOp validates one operation of a batch request and converts it to a store.Op. If the operation sends a
// queue message and o.ID is empty, it generates a random ID.
func (s *Service) batchOpToStoreOp(r *http.Request, function, defaultBucket string, o *batchOperation) (op store.Op, err error) {
	needsValue := o.Op == "put" || o.Op == "send"
	hasOneValue := (o.Value == nil) != (o.Base64 == nil)
	if needsValue && !hasOneValue {
		return op, badRequest("a %s operation needs either value or base64", o.Op)
	}
	isControl := func(c rune) bool { return (c < ' ' && c != '\t') || c == 0x7f }
	if len(o.Type) > maxAttributeBytes || len(o.ID) > maxAttributeBytes || strings.ContainsFunc(o.Type, isControl) {
		return op, badRequest("the fields type and id may have up to %d bytes each, and type must not contain control characters", maxAttributeBytes)
	}

	op.Value = o.Base64
	if o.Value != nil {
		op.Value = []byte(*o.Value)
	}
	if o.Op == "send" {
		return s.sendOpToStoreOp(r, function, o, op.Value)
	}

	op.Key, op.Type = o.Key, o.Type
	op.Quiet = r.Header.Get(HeaderQuiet) != ""
	op.Bucket = strings.ToLower(cmp.Or(o.Bucket, defaultBucket))
	if o.Bucket != "" {
		if err := s.checkOwner(r.Context(), function, op.Bucket); err != nil {
			return op, err
		}
		op.Bucket = s.storedName(r.Context(), function, op.Bucket)
	}

	if o.Key == "" {
		return op, badRequest("the %s operation needs a key", o.Op)
	}
	if op.Limits, err = s.batchLimits(r, function, op.Bucket); err != nil {
		return op, err
	}
	if err := cmp.Or(checkKey(o.Key), checkExpiry(o.Type)); err != nil {
		return op, err
	}
	if o.TTL != nil && string(o.TTL) != "null" {
		if op.Type, err = withTTL(o.Type, strings.Trim(string(o.TTL), `"`), s.cfg.Clock.Now()); err != nil {
			return op, err
		}
	}

	switch o.Op {
	case "put":
		op.Kind = store.OpPut
	case "delete":
		op.Kind = store.OpDelete
	case "add":
		op.Kind, op.Type = store.OpAdd, counterMediaTypeFrom(op.Type)
		if o.Delta != nil {
			op.Delta, err = o.Delta.Int64()
		}
		if o.Delta == nil || err != nil {
			return op, badRequest("an add operation needs the field delta, a 64-bit integer")
		}
	case "check":
		var tag *string
		if json.Unmarshal(o.ETag, &tag) != nil || (tag != nil && *tag == "") {
			return op, badRequest(`a check operation needs the field etag: the key's ETag, "*" if the key must exist, or null if it must not`)
		}
		op.Kind = store.OpCheck
		switch {
		case tag == nil:
			op.IfNoneMatch = []string{"*"}
		case *tag == "*":
			op.IfMatch = []string{"*"}
		default: // the tag may be weak, or lack its quotes
			op.IfMatch = []string{`"` + strings.Trim(strings.TrimPrefix(*tag, "W/"), `"`) + `"`}
		}
	}
	return op, nil
}

// senderManifests returns the manifests that declare the buckets and queues which a request may use. For a guest's
// request, that is the guest's own manifest. Otherwise it is the manifests of the revisions that serve traffic.
func (s *Service) senderManifests(ctx context.Context, function string) (manifests []*perigee.Manifest) {
	if m, ok := ctx.Value(manifestKey{}).(*perigee.Manifest); ok {
		return []*perigee.Manifest{m}
	}
	v := s.cfg.View()
	if fn := v.Desired.Functions[function]; fn != nil {
		if m := s.groups.Fallback(v, fn); m != nil {
			manifests = append(manifests, m)
		}
		manifests = append(manifests, &fn.Live.Manifest)
	}
	return manifests
}

func (s *Service) batchLimits(r *http.Request, function, bucket string) (store.Limits, error) {
	for _, m := range s.senderManifests(r.Context(), function) {
		if s.inNATS(m, bucket) {
			return store.Limits{}, errBatchInNATS(bucket)
		}
		if declared, ok := manifest.FindStored(m.State, bucket); ok {
			return s.limitsForNewBucket(withBucketSettings(r.Context(), declared), function, bucket)
		}
	}
	return store.Limits{}, errUndeclaredBucket(function, bucket)
}

func errBatchInNATS(bucket string) error {
	return badRequest("bucket %s is in NATS, where batches are not supported: write its keys one at a time", bucket)
}

func (s *Service) sendOpToStoreOp(r *http.Request, function string, o *batchOperation, body []byte) (op store.Op, err error) {
	if r.Context().Value(guestKey{}) != nil {
		return op, badRequest("a batch on a bucket of %s cannot send messages: send them separately", function)
	}
	name := strings.ToLower(o.Queue)
	declares := func(m *perigee.Manifest) bool {
		return slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Queue == name })
	}
	if name == "" || !slices.ContainsFunc(s.senderManifests(r.Context(), function), declares) {
		return op, badRequest("%s has no queue %.80q: a batch can send only to the function's own queues", function, o.Queue)
	}
	if len(body) > queueformat.MaxMessage {
		return op, group.Errorf(http.StatusRequestEntityTooLarge, "the message has %d bytes, but the limit is %d: put the data in a bucket and send its key", len(body), queueformat.MaxMessage)
	}
	if mediaType, _, _ := mime.ParseMediaType(o.Type); mediaType == queueformat.BatchType || mediaType == queueformat.StructuredType {
		return op, badRequest("a batch cannot send structured CloudEvents: send each event's data, or post the events to the queue")
	}
	o.ID = cmp.Or(o.ID, queueformat.NewID())
	m := &queueformat.Message{ID: o.ID, Header: http.Header{}, Sent: time.Now().UTC(), Body: body}
	tracing.From(r.Context()).WithoutState().AddTo(m.Header)
	if o.Type != "" {
		m.Header.Set("Content-Type", o.Type)
	}
	if o.Delay != "" {
		var delay perigee.Duration
		if err := delay.UnmarshalText([]byte(o.Delay)); err != nil || time.Duration(delay) > queueformat.MaxDelay {
			return op, badRequest("invalid delay %.20q: use a duration such as 30s, 10m or 24h, up to %dd", o.Delay, queueformat.MaxDelay/(24*time.Hour))
		} else if delay > 0 {
			m.Due = m.Sent.Add(time.Duration(delay))
		}
	}
	value, err := m.Encode()
	return store.Op{Kind: store.OpInsert, Bucket: Messages, Limits: messageLimits, Key: m.Key(name), Value: value}, err
}

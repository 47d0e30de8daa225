package kv

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

const counterMediaType = "text/plain; charset=utf-8"

// parseWrite returns the operation of a PUT, DELETE or POST to a key, without its bucket.
func parseWrite(r *http.Request) (op store.Op, err error) {
	if op.Key, err = keyOf(r.URL); err != nil {
		return op, err
	}
	if op.Key == "" {
		return op, badRequest("the key is empty: put it in the path, as in http://cart.state.internal/anna")
	}
	op.Quiet, op.IfMatch, op.IfNoneMatch = r.Header.Get(HeaderQuiet) != "", entityTags(r.Header, "If-Match"), entityTags(r.Header, "If-None-Match")
	mediaType := r.Header.Get("Content-Type")
	switch r.Method {
	case http.MethodPut:
		if op.Kind, op.Type, op.Value = store.OpPut, mediaType, bodyOf(r); len(op.Value) > nats.MaxValue {
			return op, errTooLarge
		}
	case http.MethodDelete:
		op.Kind = store.OpDelete
		return op, nil
	case http.MethodPost:
		op.Kind, op.Type = store.OpAdd, counterMediaTypeFrom(mediaType)
		if op.Delta, err = strconv.ParseInt(r.URL.Query().Get("add"), 10, 64); err != nil {
			return op, badRequest("POST adds to a number: say how much, like ?add=1; PUT writes a value")
		}
	default:
		return op, group.Errorf(http.StatusMethodNotAllowed, "%.20s is not supported: use GET, HEAD, PUT, DELETE, or POST with ?add=1", r.Method)
	}
	return op, checkExpiry(mediaType)
}

// counterMediaTypeFrom returns the media type for a counter value, copying any expiry parameter from mediaType.
func counterMediaTypeFrom(mediaType string) string {
	if at, ok := store.Expiry(mediaType); ok {
		return counterMediaType + store.ExpiresParameter + strconv.FormatInt(at.Unix(), 10)
	}
	return counterMediaType
}

// writeResponse returns the response to a single operation.
func writeResponse(r *http.Request, op store.Op, result store.Result) (*http.Response, error) {
	if result.Failure == store.ConditionFailed {
		h := http.Header{}
		if current := result.Ops[0]; current.Version != (store.Version{}) {
			h = validatorHeaders(current.Version, time.UnixMilli(current.Time))
		}
		h.Set("Content-Type", "text/plain; charset=utf-8")
		return group.Respond(r, http.StatusPreconditionFailed, h, fmt.Appendf(nil, "precondition failed for %.80q: read it again\n", op.Key)), nil
	}
	if err := failureError([]store.Op{op}, result); err != nil {
		return nil, err
	}
	h := http.Header{}
	if version := result.Ops[0].Version; version != (store.Version{}) {
		h.Set("Etag", version.ETag())
	}
	if op.Kind == store.OpAdd {
		return group.Respond(r, http.StatusOK, h, strconv.AppendInt(nil, result.Ops[0].Number, 10)), nil
	}
	return group.Respond(r, http.StatusNoContent, h, nil), nil
}

// failureError describes why a command failed. It returns nil if the command succeeded.
func failureError(ops []store.Op, result store.Result) error {
	switch result.Failure {
	case store.Succeeded:
		return nil
	case store.RequestExpired:
		return group.Errorf(http.StatusServiceUnavailable, "the write is more than %v old by the primary's clock and was not applied: synchronize the clocks of the nodes", store.RequestLifetime)
	}
	op := ops[result.Failed]
	switch result.Failure {
	case store.ConditionFailed:
		return group.Errorf(http.StatusPreconditionFailed, "the check of %.80q in bucket %s failed, so nothing was written: read it again", op.Key, op.Bucket)
	case store.NotInteger:
		return group.Errorf(http.StatusConflict, "the value of %.80q is not an integer: nothing was added", op.Key)
	case store.Overflow:
		return group.Errorf(http.StatusConflict, "the sum of %.80q and %d does not fit in 64 bits: nothing was added", op.Key, op.Delta)
	}
	return group.Errorf(http.StatusInsufficientStorage, "bucket %s is full (limit %d bytes): delete keys, or raise state.%[1]s.size in perigee.toml", op.Bucket, result.Ops[0].Number)
}

package hrana

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	maxRequestBytes = 32 << 20
	// maxRequestValues bounds the memory of a decoded request, which can be many times its size.
	maxRequestValues = 500_000
	maxResponseBytes = 64 << 20
	// requestCopies is how many times a request is in memory: as text and decoded in both protocols, and as changed pages.
	requestCopies = 5
)

// Serve answers a request to a database. The body of the response is JSON, or lines of JSON for a cursor.
func (s *Server) Serve(r *http.Request, database string) (status int, body []byte) {
	if IsVersionProbe(r) {
		return http.StatusOK, []byte("{}\n")
	}

	var answer func(context.Context, *stream, *message) (lines []any, _ *Error)
	switch routeOf(r) {
	case "GET /health":
		return http.StatusOK, []byte("{}\n")
	case "POST /v2/pipeline", "POST /v3/pipeline":
		answer = answerPipeline
	case "POST /v3/cursor":
		answer = answerCursor
	case "POST /v1/execute", "POST /v1/batch":
		answer = answerVersion1
	default:
		return errorf("UNSUPPORTED", "%s %.80s is not supported: use an http:// URL and Hrana with JSON, without an embedded replica", r.Method, r.URL.Path).
			withStatus(http.StatusNotFound).Response()
	}

	in, e := readMessage(r)
	if e != nil {
		return e.Response()
	}

	// A stream is a database connection that outlives the request. A baton resumes it once, and an empty one opens a new
	// stream.
	st, e := s.acquire(database, in.Baton)
	if e != nil {
		return e.Response()
	}

	// Each call is translated to the SQL API and back, so its data is in memory twice.
	buffers.From(r.Context()).CountTwice()
	st.responseRoom = maxResponseBytes
	lines, e := answer(r.Context(), st, in)
	if e != nil {
		// release then issues no baton. A failed statement of a pipeline or cursor is a part of lines, and leaves the stream
		// open.
		st.close()
	}

	// The baton lets the client's next request continue this stream.
	baton := s.release(r.Context(), st)
	if e != nil {
		return e.Response()
	}
	if head, ok := lines[0].(*responseHead); ok {
		head.Baton = baton
	}
	return http.StatusOK, encode(lines...)
}

// IsVersionProbe reports whether a request only asks for a version that the server speaks. Clients send no token with it,
// and fall back to version 2 if it is refused.
func IsVersionProbe(r *http.Request) bool {
	route := routeOf(r)
	return route == "GET /v1" || route == "GET /v2" || route == "GET /v3"
}

func routeOf(r *http.Request) string {
	return cmp.Or(r.Method, http.MethodGet) + " " + strings.TrimSuffix(r.URL.Path, "/")
}

func readMessage(r *http.Request) (*message, *Error) {
	tooLarge := errorf("REQUEST_TOO_LARGE", "a request may have %d MiB and %d JSON values: send smaller batches", maxRequestBytes>>20, maxRequestValues).
		withStatus(http.StatusRequestEntityTooLarge)
	if r.ContentLength > maxRequestBytes {
		return nil, tooLarge
	}
	body, err := buffers.ReadAll(r.Context(), io.LimitReader(cmp.Or[io.ReadCloser](r.Body, http.NoBody), maxRequestBytes+1), requestCopies)
	if errors.Is(err, buffers.ErrExhausted) {
		return nil, errorf("SQLITE_BUSY", "%v", err).withStatus(http.StatusServiceUnavailable)
	}
	if len(body) > maxRequestBytes || countValues(body) > maxRequestValues {
		return nil, tooLarge
	}
	in := &message{}
	if err == nil {
		err = json.Unmarshal(strict.NormalizeEncoding(body), in)
	}
	if err != nil {
		return nil, errorf(codeProtocol, "invalid request: %.200v", err)
	}
	return in, nil
}

// countValues returns about the number of values in a JSON text.
func countValues(text []byte) (n int) {
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i += stringLength(text[i:]) - 1
		case ',', '{', '[':
			n++
		}
	}
	return n
}

func encode(lines ...any) []byte {
	var b bytes.Buffer
	out := json.NewEncoder(&b)
	out.SetEscapeHTML(false)
	for _, line := range lines {
		_ = out.Encode(line) // the messages always encode
	}
	return b.Bytes()
}

func answerPipeline(ctx context.Context, st *stream, in *message) ([]any, *Error) {
	if in.Requests == nil {
		return nil, errorf(codeProtocol, "the pipeline has no field requests")
	}
	head := &responseHead{Results: make([]streamResult, len(in.Requests))}
	for i := range in.Requests {
		if resp, e := st.handle(ctx, &in.Requests[i]); e != nil {
			head.Results[i] = streamResult{Type: "error", Error: e}
		} else {
			head.Results[i] = streamResult{Type: "ok", Response: resp}
		}
	}
	return []any{head}, nil
}

func answerVersion1(ctx context.Context, st *stream, in *message) ([]any, *Error) {
	defer st.close()
	req := &request{Type: "execute", Stmt: in.Stmt, Batch: in.Batch}
	if in.Batch != nil {
		req.Type = "batch"
	}
	resp, e := st.handle(ctx, req)
	return []any{resp}, e
}

// answerCursor runs the whole batch before it answers, so a slow reader holds no lock.
func answerCursor(ctx context.Context, st *stream, in *message) ([]any, *Error) {
	type entry = map[string]any
	type rowEntry struct {
		Type string          `json:"type"`
		Row  json.RawMessage `json:"row"`
	}
	lines := []any{&responseHead{}}
	out, e := st.runBatch(ctx, in.Batch)
	if e != nil {
		return append(lines, entry{"type": "error", "error": e}), nil
	}
	for i, result := range out.Results {
		if out.Errors[i] != nil {
			lines = append(lines, entry{"type": "step_error", "step": i, "error": out.Errors[i]})
		}
		if result == nil {
			continue
		}
		lines = append(lines, entry{"type": "step_begin", "step": i, "cols": result.Columns})
		for _, row := range result.Rows {
			lines = append(lines, rowEntry{"row", row})
		}
		lines = append(lines, entry{"type": "step_end", "affected_row_count": result.Affected, "last_insert_rowid": result.LastRowID})
	}
	return lines, nil
}

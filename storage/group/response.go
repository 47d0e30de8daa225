package group

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/perigee-edge/perigee"
)

// StatusError is an error with an HTTP status. It is final: the call is not repeated.
type StatusError struct {
	Status int
	Text   string
}

// Errorf returns a StatusError.
func Errorf(status int, format string, args ...any) error {
	return &StatusError{status, fmt.Sprintf(format, args...)}
}

func (p *StatusError) Error() string { return p.Text }

// retryError means that another attempt at a request may succeed.
type retryError struct {
	text           string
	primary        perigee.NodeID // where to try next, if known
	unreachable    bool           // the node did not answer, which can shorten the time for retries
	outcomeUnknown bool           // the call was sent, so only a Repeatable one may be sent again
}

func (e *retryError) Error() string { return e.text }

// RetryLater returns an error that lets Route make another attempt. Another node receives it as status 421.
func RetryLater(format string, args ...any) error {
	return &retryError{text: fmt.Sprintf(format, args...)}
}

// Respond builds a response. Its Content-Length is that of body, also for a HEAD request.
func Respond(r *http.Request, status int, h http.Header, body []byte) *http.Response {
	resp := &http.Response{
		Status:        strconv.Itoa(status) + " " + http.StatusText(status),
		StatusCode:    status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        h,
		Trailer:       http.Header{},
		ContentLength: int64(len(body)),
		Body:          http.NoBody,
		Request:       r,
	}
	if status != http.StatusNoContent && status != http.StatusNotModified {
		h.Set("Content-Length", strconv.Itoa(len(body)))
		if r.Method != http.MethodHead && len(body) > 0 {
			resp.Body = io.NopCloser(bytes.NewReader(body))
		}
	}
	return resp
}

// RespondJSON builds a response with status 200 and a JSON body.
func RespondJSON(r *http.Request, v any) (*http.Response, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return Respond(r, http.StatusOK, http.Header{"Content-Type": {"application/json"}}, append(body, '\n')), nil
}

// ErrorResponse builds the response that reports an error.
func ErrorResponse(r *http.Request, err error) *http.Response {
	status, h := http.StatusInternalServerError, http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
	if p, ok := errors.AsType[*StatusError](err); ok {
		status = p.Status
		if confirmed, ok := errors.AsType[confirmedError](err); ok {
			h.Set(headerProof, confirmed.header)
		}
	} else if retry, ok := errors.AsType[*retryError](err); ok {
		status = http.StatusMisdirectedRequest
		if retry.primary != "" {
			h.Set(headerPrimary, string(retry.primary))
		}
	}
	return Respond(r, status, h, []byte(err.Error()+"\n"))
}

// ResponseError returns the status and the text of a failed response as a StatusError. It leaves the body open.
func ResponseError(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // only used in a message
	return Errorf(resp.StatusCode, "%s", bytes.TrimSpace(text))
}

// SuccessfulBody takes the results of a call, and returns the body if the status is 200. Otherwise it closes the body.
func SuccessfulBody(resp *http.Response, err error) (io.ReadCloser, error) {
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	return nil, ResponseError(resp)
}

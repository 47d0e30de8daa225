package lambdaapi

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/lambda"
)

const (
	headerErrorType = "Lambda-Runtime-Function-Error-Type"
	headerErrorBody = "Lambda-Runtime-Function-Error-Body"

	maxErrorReportBytes = 256 << 10
	maxExceptionBytes   = 1 << 10 // an exception travels to the gateway in a header
)

// errorReport is the format of errors in both directions. Runtimes log their stack traces themselves.
type errorReport struct {
	Type    string `json:"errorType"`
	Message string `json:"errorMessage"`
}

// readResult converts a runtime's post to a response. It writes a stream to w instead, and then returns nil.
func (e *Event) readResult(w http.ResponseWriter, post *http.Request) (*lambda.Response, error) {
	if path.Base(post.URL.Path) == "error" {
		return e.failWith(readError(post)), nil
	}
	if isStream(post) && isHTTP(e.request) {
		return nil, e.copyStream(w, post)
	}
	result, err := readPayload(post.Body)
	if errors.Is(err, errTooLarge) {
		return nil, &abi.GuestError{Kind: abi.ResponseTooLarge, Detail: "the handler's result exceeds Lambda's limit of 6 MiB: stream the response"}
	}
	if err != nil {
		return nil, brokenResult(err)
	}
	if exception := trailerError(post); exception != "" {
		return e.failWith(exception), nil
	}
	response, err := lambda.ResponseFromResult(e.request, result, e.options)
	if err != nil {
		return e.failWith(err.Error()), nil
	}
	return &response, nil
}

func brokenResult(err error) error {
	return &abi.GuestError{Kind: abi.Trap, Detail: "read the handler's result: " + err.Error()}
}

// failWith records an exception and returns the response for it. REST APIs and load balancers use status 502.
func (e *Event) failWith(exception string) *lambda.Response {
	e.Exception = exception
	status := http.StatusInternalServerError
	if e.options.Version == "1.0" && e.options.Gateway != "http" {
		status = http.StatusBadGateway
	}
	return &lambda.Response{
		Status: status,
		Header: http.Header{"Content-Type": {"application/json"}},
		Body:   []byte(`{"message":"Internal server error"}`),
	}
}

func readError(post *http.Request) string {
	body, _ := io.ReadAll(io.LimitReader(post.Body, maxErrorReportBytes)) // a partial report is better than none
	return describeError(post.Header.Get(headerErrorType), body)
}

// trailerError returns the error with which a runtime has ended its result, or "". The body must have been read.
func trailerError(post *http.Request) string {
	kind, encoded := post.Trailer.Get(headerErrorType), post.Trailer.Get(headerErrorBody)
	if kind == "" && encoded == "" {
		return ""
	}
	body, _ := base64.StdEncoding.DecodeString(encoded) // the type alone still describes the error
	return describeError(kind, body)
}

// describeError returns an error report as one line, which is never empty.
func describeError(kind string, body []byte) string {
	var report errorReport
	if err := json.Unmarshal(body, &report); err != nil || report == (errorReport{}) {
		report.Message = string(body)
	}
	text := cmp.Or(report.Type, kind, "Runtime.Unknown") + ": " + cmp.Or(report.Message, "no message")
	return strings.Join(strings.Fields(strings.ToValidUTF8(text[:min(len(text), maxExceptionBytes)], "")), " ")
}

func writeResponse(w http.ResponseWriter, response *lambda.Response) error {
	if err := copyHeader(w.Header(), response.Header); err != nil {
		return err
	}
	if response.Status == http.StatusNoContent || response.Status == http.StatusNotModified {
		response.Body = nil
	}
	if len(response.Body) == 0 {
		w.WriteHeader(response.Status)
		return nil
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(response.Body)))
	w.WriteHeader(response.Status)
	_, err := w.Write(response.Body)
	return err
}

// copyHeader validates a handler's headers, which have not passed an HTTP parser. It omits those of a connection.
func copyHeader(to, from http.Header) error {
	for name, values := range from {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(strings.Join(values, "")) {
			return &abi.GuestError{Kind: abi.BadResponse, Detail: fmt.Sprintf("the response header %.80q has an invalid name or value", name)}
		}
	}
	for name, values := range from {
		switch name {
		case "Connection", "Keep-Alive", "Trailer", "Transfer-Encoding", "Upgrade":
		default:
			if len(values) > 0 {
				to[name] = values
			}
		}
	}
	return nil
}

package lambda

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// Ops returns the host operations for language engines. The first argument of both is an object with the fields of
// Options and the request's method, url and headers (a list of pairs).
//
//	lambda.event(request, body)       the event as JSON text
//	lambda.response(request, result)  bytes: {"status", "headers"} as one line of JSON, followed by the body
//
// clientProtocol returns the major HTTP version of the request in a call's context.
func Ops(clientProtocol func(context.Context) int) hostcall.Ops {
	return hostcall.Ops{"lambda.event": adaptRequestOp(eventOp, clientProtocol), "lambda.response": adaptRequestOp(responseOp, clientProtocol)}
}

// The cost of converting a payload, per byte. JSON escapes make a body up to six times as long.
const (
	fuelPerByte   = 20
	memoryPerByte = 8
)

func adaptRequestOp(op func(*http.Request, []byte, Options) (any, error), clientProtocol func(context.Context) int) func(*hostcall.Call) (any, error) {
	return func(c *hostcall.Call) (any, error) {
		var call struct {
			Options
			Method, URL string
			Headers     [][2]string
		}
		c.JSON(0, &call)
		payload := c.Bytes(1)
		c.Charge(fuelPerByte * len(payload))
		if err := c.Reserve(memoryPerByte * len(payload)); err != nil {
			return nil, err
		}
		r, err := http.NewRequestWithContext(c.Context(), call.Method, call.URL, nil)
		if err != nil {
			return nil, err
		}
		r.ProtoMajor = clientProtocol(c.Context())
		for _, header := range call.Headers {
			r.Header.Add(header[0], header[1])
		}
		return op(r, payload, call.Options)
	}
}

func eventOp(r *http.Request, body []byte, o Options) (any, error) {
	event, err := EventFromRequest(r, body, o, time.Now())
	return string(event), err
}

func responseOp(r *http.Request, result []byte, o Options) (any, error) {
	resp, err := ResponseFromResult(r, result, o)
	if err != nil {
		return nil, err
	}
	headers := [][2]string{}
	for name, values := range resp.Header {
		for _, value := range values {
			headers = append(headers, [2]string{name, value})
		}
	}
	head, err := json.Marshal(jsonObject{"status": resp.Status, "headers": headers})
	return slices.Concat(head, []byte("\n"), resp.Body), err
}

// Package lambda converts between Perigee's requests and the events and results of AWS Lambda handlers. It knows no
// guest language. A client's request becomes an API Gateway or function URL event, a queue's request an SQS event,
// and a schedule's request an EventBridge event. The package is pure; Ops exposes it to language engines.
package lambda

import (
	"encoding/json"
	"net/http"
	"time"
)

// Options describe the function and the route that a request matched.
type Options struct {
	Function       string
	Version        string            // payload format of HTTP events: "1.0", or "2.0" by default
	Gateway        string            // the sender of format 1.0: "http" (an HTTP API), "alb" (a load balancer), or a REST API by default
	RouteMethod    string            // such as "GET" or "ANY"
	RoutePath      string            // such as "/users/{id}"; "" or "$default" = the default route
	PathParameters map[string]string // percent-encoded, as in the URL
	Queue          string            // the queue's name in SQS events

	// HeaderSpellings maps canonical header names to those that the handler looks up in the events of a REST API.
	HeaderSpellings map[string]string `json:"-"`
}

// Response is the HTTP response for a handler's result.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// placeholderAccountID stands in for the AWS account in events and ARNs.
const placeholderAccountID = "000000000000"

// The gateway sets these headers and strips them from client requests.
const (
	headerTrigger   = "Perigee-Trigger"
	headerRegion    = "Perigee-Region"
	headerRequestID = "Perigee-Request-Id"
)

type jsonObject = map[string]any

// EventFromRequest returns the event for a request and its body, as JSON.
func EventFromRequest(r *http.Request, body []byte, o Options, now time.Time) ([]byte, error) {
	switch r.Header.Get(headerTrigger) {
	case triggerCron:
		return json.Marshal(scheduledEvent(r, o))
	case triggerQueue:
		return sqsEvent(r, body, o, now)
	}
	if o.Gateway == "alb" {
		return json.Marshal(loadBalancerEvent(r, body, o))
	}
	if o.Version == "1.0" {
		return json.Marshal(restEvent(r, body, o, now))
	}
	return json.Marshal(httpEvent(r, body, o, now))
}

// ResponseFromResult returns the response for the JSON result of a handler that received the event of r.
func ResponseFromResult(r *http.Request, result []byte, o Options) (Response, error) {
	switch r.Header.Get(headerTrigger) {
	case triggerCron:
		return Response{Status: http.StatusOK}, nil
	case triggerQueue:
		return sqsResponse(r, result)
	}
	return httpResponse(result, o)
}

// FunctionARN returns the name by which the event of r invokes the function.
func FunctionARN(r *http.Request, o Options) string {
	return formatARN(r, "lambda", "function:"+o.Function)
}

func formatARN(r *http.Request, service, resource string) string {
	return "arn:aws:" + service + ":" + r.Header.Get(headerRegion) + ":" + placeholderAccountID + ":" + resource
}

func scheduledEvent(r *http.Request, o Options) jsonObject {
	at, _ := time.Parse(time.RFC3339Nano, r.Header.Get("Ce-Time")) // the header is valid, because the scheduler set it
	return jsonObject{
		"version": "0", "id": r.Header.Get("Ce-Id"), "detail-type": "Scheduled Event", "source": "aws.events",
		"account": placeholderAccountID, "time": at.UTC().Format(time.RFC3339), "region": r.Header.Get(headerRegion),
		"resources": []string{formatARN(r, "events", "rule/"+o.Function)}, "detail": jsonObject{},
	}
}

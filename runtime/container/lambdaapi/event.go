package lambdaapi

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/lambda"
)

// The gateway sets these headers and strips them from client requests.
const (
	headerTrigger   = "Perigee-Trigger"
	headerRequestID = "Perigee-Request-Id"
)

const (
	defaultRoute = "$default"
	anyMethod    = "ANY"
)

// Event is a request in the form in which a handler receives it.
type Event struct {
	// Exception is the error that the handler has reported, or "". Invoke sets it before the response begins.
	Exception string

	request *http.Request
	options lambda.Options
	payload []byte
}

// Event reads a request, so that a slow upload occupies no instance. If the request has no route or is too large, Event
// responds to it and returns nil.
func (f *Function) Event(w http.ResponseWriter, r *http.Request) (*Event, error) {
	options, found := f.route(r)
	if !found {
		writeMessage(w, http.StatusNotFound, "Not Found")
		return nil, nil
	}
	trigger := f.triggerOf(r)
	options.Function, options.Queue = f.name, trigger.Name
	e := &Event{request: r, options: options, payload: []byte(trigger.Input)}
	if trigger.Input != "" {
		return e, nil
	}
	body, err := readBody(r)
	if errors.Is(err, errTooLarge) {
		writeMessage(w, http.StatusRequestEntityTooLarge, "Request Entity Too Large")
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the request body: %w", err)
	}
	e.payload, err = lambda.EventFromRequest(r, body, options, time.Now())
	if err != nil {
		return nil, &abi.GuestError{Kind: abi.Trap, Detail: err.Error()}
	}
	return e, nil
}

// isHTTP reports whether a request becomes an HTTP event, as those of clients, webhooks and event triggers do.
func isHTTP(r *http.Request) bool {
	kind := r.Header.Get(headerTrigger)
	return kind != perigee.TriggerCron && kind != perigee.TriggerQueue
}

var errTooLarge = errors.New("payload too large")

func readBody(r *http.Request) ([]byte, error) {
	switch {
	case r.Body == nil:
		return nil, nil
	case !isHTTP(r):
		return io.ReadAll(r.Body) // the queue limits the size of a batch
	case r.ContentLength > maxPayloadBytes:
		return nil, errTooLarge
	}
	return readPayload(r.Body)
}

func readPayload(r io.Reader) ([]byte, error) {
	payload, err := io.ReadAll(io.LimitReader(r, maxPayloadBytes+1))
	if len(payload) > maxPayloadBytes {
		return nil, errTooLarge
	}
	return payload, err
}

// writeMessage responds in the format of API Gateway's own errors.
func writeMessage(w http.ResponseWriter, status int, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"message":%q}`, message)
}

// triggerOf returns the schedule or queue that sent a request, or the zero value. The path may have a route's prefix.
// The source tells apart triggers with the same path, except in a manual run.
func (f *Function) triggerOf(r *http.Request) (best perigee.LambdaTrigger) {
	for _, t := range f.events.Triggers {
		switch {
		case t.Kind != r.Header.Get(headerTrigger), t.Path != "/" && !strings.HasSuffix(r.URL.Path, t.Path):
		case t.ID == path.Base(r.Header.Get("Ce-Source")):
			return t
		case len(t.Path) > len(best.Path):
			best = t
		}
	}
	return best
}

// route selects the format of a request's event, and reports whether the request may reach the handler.
func (f *Function) route(r *http.Request) (lambda.Options, bool) {
	if !isHTTP(r) {
		return lambda.Options{}, true
	}
	for _, route := range f.events.Routes {
		if route.Method != anyMethod && route.Method != r.Method {
			continue
		}
		if parameters, ok := matchPath(route.Path, r.URL.EscapedPath()); ok {
			return lambda.Options{
				Version:        route.Version,
				Gateway:        route.Gateway,
				RouteMethod:    route.Method,
				RoutePath:      route.Path,
				PathParameters: parameters,
			}, true
		}
	}
	switch {
	case len(f.events.Routes) > 0 || f.events.HTTP == "off":
		return lambda.Options{}, r.Header.Get(headerTrigger) != ""
	case f.events.HTTP == "alb":
		return lambda.Options{Version: "1.0", Gateway: "alb"}, true
	}
	return lambda.Options{Version: f.events.HTTP}, true
}

// routeRank orders routes like API Gateway: a literal segment wins over {name} and then {name+}, and a named method wins
// over ANY.
func routeRank(route perigee.LambdaRoute) (rank []int) {
	const wildcardMethod, literal, parameter, greedy, fallback = 0, 1, 2, 3, 4
	for _, segment := range splitPath(route.Path) {
		switch {
		case route.Path == defaultRoute:
			rank = append(rank, fallback)
		case strings.HasSuffix(segment, "+}"):
			rank = append(rank, greedy)
		case strings.HasSuffix(segment, "}"):
			rank = append(rank, parameter)
		default:
			rank = append(rank, literal)
		}
	}
	if route.Method == anyMethod {
		rank = append(rank, wildcardMethod)
	}
	return rank
}

func matchPath(pattern, escapedPath string) (parameters map[string]string, ok bool) {
	if pattern == defaultRoute {
		return nil, true
	}
	parameters = map[string]string{}
	segments := splitPath(escapedPath)
	for _, part := range splitPath(pattern) {
		switch isParameter := part[0] == '{' && part[len(part)-1] == '}'; {
		case len(segments) == 0, !isParameter && part != segments[0]:
			return nil, false
		case !isParameter:
			segments = segments[1:]
		case strings.HasSuffix(part, "+}"):
			parameters[part[1:len(part)-2]], segments = strings.Join(segments, "/"), nil
		default:
			parameters[part[1:len(part)-1]], segments = segments[0], segments[1:]
		}
	}
	return parameters, len(segments) == 0
}

func splitPath(p string) []string {
	return strings.FieldsFunc(p, func(r rune) bool { return r == '/' })
}

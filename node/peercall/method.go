package peercall

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

// Method describes a call between nodes, for both the caller and the node that serves it. The type of the request selects
// its encoding:
//
//	None        nothing
//	string      the URL parameter that Param names; without Param, a JSON body
//	url.Values  URL parameters
//	[]byte      the body itself
//	all others  a JSON body
//
// A URL parameter fills the wildcard of Route that has its name, and otherwise goes into the query. A reply is JSON with
// status 200, or status 204 if its type is None. An error is plain text, with status 409 unless WithStatus sets another.
//
// Nodes of different releases call each other, so the route and the encoding of a method must not change.
type Method[Request, Reply any] struct {
	Route string // a pattern for http.ServeMux with an HTTP method, such as "GET /cron/{function}"
	Param string // the name of the URL parameter that carries a string request

	MaxRequest int64         // limit of the request body in bytes; zero means MaxAnswer
	Timeout    time.Duration // limit of a call to another node; zero leaves it to the context

	// ShortForSuspects limits CallAll's wait for a node that has missed its heartbeats, as LimitIfSuspect does.
	ShortForSuspects bool
}

// None is the request or the reply of a method that has none.
type None struct{}

// Func implements a method. from is the authenticated node that called it. Any member may call any method, so the function
// must itself check what from may see or change.
type Func[Request, Reply any] func(ctx context.Context, from perigee.NodeClaims, request Request) (Reply, error)

// Caller is the node that makes a call.
type Caller struct {
	Self    perigee.NodeClaims
	Control func(perigee.NodeID) http.RoundTripper // returns the transport to another node
}

// Call calls the method on any node. If that is the caller itself, it runs local and encodes nothing.
func (m Method[Request, Reply]) Call(ctx context.Context, c Caller, to perigee.NodeID, request Request, local Func[Request, Reply]) (Reply, error) {
	if to == c.Self.ID {
		return local(ctx, c.Self, request)
	}
	return m.Send(ctx, c.Control(to), request)
}

// CallAll is like Call for each of the members, with the limits of AskAll.
func (m Method[Request, Reply]) CallAll(ctx context.Context, c Caller, members []gossip.Member, request Request, local Func[Request, Reply]) iter.Seq[Answer[*perigee.Peer, Reply]] {
	return AskAll(ctx, members, func(ctx context.Context, p *perigee.Peer) (Reply, error) {
		if m.ShortForSuspects {
			limited, cancel := LimitIfSuspect(ctx, p)
			defer cancel()
			ctx = limited
		}
		return m.Call(ctx, c, p.ID, request, local)
	})
}

// Send calls the method on another node. After an error, the reply is zero.
func (m Method[Request, Reply]) Send(ctx context.Context, to http.RoundTripper, request Request) (Reply, error) {
	if m.Timeout > 0 {
		limited, cancel := context.WithTimeout(ctx, m.Timeout)
		defer cancel()
		ctx = limited
	}

	var reply, zero Reply
	params, body, err := m.encode(request)
	if err != nil {
		return zero, err
	}
	verb, path, _ := strings.Cut(m.Route, " ")
	if verb == http.MethodGet {
		body, err = Fetch(ctx, to, target(path, params))
	} else {
		body, err = Post(ctx, to, target(path, params), body)
	}
	if err != nil || isNone(reply) {
		return zero, err
	}

	if err := json.Unmarshal(body, &reply); err != nil {
		return zero, err
	}
	return reply, nil
}

func (m Method[Request, Reply]) encode(request Request) (params url.Values, body []byte, err error) {
	switch request := any(request).(type) {
	case None:
		return nil, nil, nil
	case url.Values:
		return request, nil, nil
	case []byte:
		return nil, request, nil
	case string:
		if m.Param != "" {
			return url.Values{m.Param: {request}}, nil, nil
		}
	}
	body, err = json.Marshal(&request)
	return nil, body, err
}

// target returns the path and query of a request.
func target(path string, params url.Values) string {
	query := maps.Clone(params)
	for name := range wildcards(path) {
		path = strings.Replace(path, "{"+name+"}", url.PathEscape(params.Get(name)), 1)
		query.Del(name)
	}
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

// wildcards yields the names of the wildcards in a route.
func wildcards(route string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for segment := range strings.SplitSeq(route, "/") {
			if strings.HasPrefix(segment, "{") && !yield(strings.Trim(segment, "{}")) {
				return
			}
		}
	}
}

// Handle registers the method's route.
func (m Method[Request, Reply]) Handle(mux *http.ServeMux, serve Func[Request, Reply]) {
	mux.Handle(m.Route, m.Handler(serve))
}

// Handler returns the handler for Route. It refuses requests that do not come from a node.
func (m Method[Request, Reply]) Handler(serve Func[Request, Reply]) http.Handler {
	return MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		var request Request
		if err := m.decode(w, r, &request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		from, _ := PeerOf(r) // MembersOnly has checked it
		reply, err := serve(r.Context(), from, request)
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(StallTime)) // mesh streams support deadlines
		Respond(w, reply, err)
	})
}

func (m Method[Request, Reply]) decode(w http.ResponseWriter, r *http.Request, request *Request) (err error) {
	params := r.URL.Query()
	for name := range wildcards(m.Route) {
		params.Set(name, r.PathValue(name))
	}
	body := http.MaxBytesReader(w, r.Body, cmp.Or(m.MaxRequest, MaxAnswer))

	switch request := any(request).(type) {
	case *None:
		return nil
	case *url.Values:
		*request = params
		return nil
	case *[]byte:
		*request, err = io.ReadAll(body)
		return err
	case *string:
		if m.Param != "" {
			*request = params.Get(m.Param)
			return nil
		}
	}
	return json.NewDecoder(body).Decode(request)
}

func isNone(v any) bool {
	_, ok := v.(None)
	return ok
}

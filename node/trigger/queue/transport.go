package queue

import (
	"bytes"
	"cmp"
	"context"
	"crypto/subtle"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// queueHostSuffix ends the host name of a queue: <queue>.queue.internal for a function's own queue, and
// <queue>.<function>.queue.internal for another function's.
const queueHostSuffix = ".queue.internal"

// guestTransport intercepts the queue requests of one revision.
type guestTransport struct {
	runner   *Runner
	revision *perigee.Revision
	next     http.RoundTripper
}

// RevisionTransport returns a RoundTripper for a revision's outbound requests. It handles requests to queues and passes
// all others to next.
func (r *Runner) RevisionTransport(rev *perigee.Revision, next http.RoundTripper) http.RoundTripper {
	return &guestTransport{r, rev, next}
}

// RoundTrip implements http.RoundTripper. An invalid queue request gets an error response, not an error.
func (g *guestTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL == nil || r.URL.Scheme != "http" {
		return g.next.RoundTrip(r)
	}
	name, ok := strings.CutSuffix(strings.ToLower(r.URL.Host), queueHostSuffix)
	if !ok {
		return g.next.RoundTrip(r)
	}
	if r.Body == nil {
		r.Body = http.NoBody
	}
	defer r.Body.Close()
	name, function, other := strings.Cut(name, ".")
	if other {
		if reason := g.refusal(function, name); reason != "" {
			return textResponse(r, http.StatusForbidden, reason), nil
		}
	}
	m := &g.revision.Manifest
	resp := g.runner.acceptMessages(r, cmp.Or(function, m.Name), name, "", m)
	if r.Context().Err() != nil {
		return nil, context.Cause(r.Context())
	}
	return resp, nil
}

// refusal explains why the revision may not send to a function's queue, or returns "".
func (g *guestTransport) refusal(function, queueName string) string {
	sender := g.revision.Manifest.Name
	if !slices.ContainsFunc(g.revision.Manifest.Outbound, func(s string) bool {
		rule, err := origin.ParseRule(s)
		return err == nil && rule.Scheme == origin.Function && rule.Host == function
	}) {
		advice := origin.ListingAdvice(origin.Origin{Scheme: origin.Function, Host: function}, g.revision.Manifest.Environment)
		return fmt.Sprintf("%s may not send to %s: %s", sender, function, advice)
	}
	cfg := &g.runner.cfg
	v := cfg.View()
	fn := v.Desired.Functions[function]
	if fn == nil || function == sender {
		return ""
	}
	// Both revisions must agree, so a restriction applies as soon as it is deployed, and until its removal is rolled out.
	for _, rev := range slices.Compact([]*perigee.Revision{fn.Live, trigger.ForFunction(v, fn, cfg.Rollout).ServingRevision}) {
		switch trigger.DecideSend(g.revision, &rev.Manifest, queueName, cfg.InScope) {
		case trigger.Private:
			return fmt.Sprintf("%s may not send to the private function %s: add %[1]q to allowed_callers in the manifest of %[2]s, and deploy it", sender, function)
		case trigger.NoConsent:
			return fmt.Sprintf("%s may not send to the queue %s of %s, which is outside the scope of the key that deployed %[1]s: add %[1]q to allowed_senders.%[2]s in the manifest of %[3]s, and deploy it", sender, queueName, function)
		}
	}
	return ""
}

// Accept handles a request that posts messages to a function's queue.
func (r *Runner) Accept(in *http.Request, function, name string) *http.Response {
	return r.acceptMessages(in, function, name, "", nil)
}

// acceptMessages implements Accept. caller is the region of an external sender. sender is the manifest of a sending
// revision, which can use its own queues at any stage of a rollout.
func (r *Runner) acceptMessages(in *http.Request, function, name, caller string, sender *perigee.Manifest) *http.Response {
	if in.Method != http.MethodPost {
		return textResponse(in, http.StatusMethodNotAllowed, "method not allowed: use POST to send a message")
	}

	declared := r.cfg.Triggers(function).Declared()
	if sender != nil && sender.Name == function {
		declared = append(declared, trigger.FromManifest(sender)...)
	}
	if name == "" || !slices.ContainsFunc(declared, func(t trigger.Trigger) bool { return t.Queue == name }) {
		return textResponse(in, http.StatusNotFound, fmt.Sprintf("%s has no queue %q: add an [[on]] table with queue = %[2]q to its perigee.toml", function, name))
	}

	delay, body, err := readDelayAndBody(in)
	var list []Message
	if err == nil {
		list, err = parseMessages(in.Header, body)
	}
	for i := range list {
		list[i].Delay = delay
		if caller != "" { // placement.callers applies to the sender's region
			list[i].Header.Set(trigger.HeaderCallerRegion, caller)
		}
	}

	if err == nil {
		err = r.Send(senderContext(in), function, name, list...) // the context has the sender's traceparent, if any
	}
	if err != nil {
		status := httpStatusForError(err)
		if h, _ := group.KeyNamed(function).Primary(r.cfg.View()); status == http.StatusForbidden && h != nil && h.Node != r.cfg.Self {
			// Placement rules keep this node from accessing the state itself.
			if resp, err := r.forwardToNode(in, h.Node, function, name, caller, body); err == nil {
				return resp
			}
		}
		return textResponse(in, status, err.Error())
	}

	resp := textResponse(in, http.StatusAccepted, "")
	if len(list) == 1 {
		// The sender gets the event ID in exactly the form in which the consumer will see it.
		m := queueformat.Message{ID: list[0].ID, Header: list[0].Header}
		resp.Header["Ce-Id"] = m.Event(function, name)["Ce-Id"]
	}
	return resp
}

// AcceptKey is like Accept, but authenticates an external sender by its key. It returns nil if the queue does
// not exist or has no keys.
func (r *Runner) AcceptKey(in *http.Request, function, name string) *http.Response {
	var digests []string
	for _, t := range r.cfg.Triggers(function).Declared() {
		if t.Queue == name {
			digests = append(digests, strings.Fields(t.Key)...)
		}
	}
	if len(digests) == 0 {
		return nil
	}
	key := in.Header.Get("Authorization")
	if scheme, token, _ := strings.Cut(key, " "); strings.EqualFold(scheme, "Bearer") {
		key = strings.TrimLeft(token, " ")
	}
	digest := queueformat.DigestOf(key)
	for _, want := range digests {
		if subtle.ConstantTimeCompare([]byte(digest), []byte(want)) == 1 {
			return r.acceptMessages(in, function, name, in.Header.Get(trigger.HeaderCallerRegion), nil)
		}
	}
	resp := textResponse(in, http.StatusUnauthorized, "missing or invalid queue key: send the header Authorization: Bearer KEY")
	resp.Header.Set("Www-Authenticate", "Bearer")
	return resp
}

// forwardToNode sends a request, whose body has already been read, to another node.
func (r *Runner) forwardToNode(in *http.Request, to perigee.NodeID, function, name, caller string, body []byte) (*http.Response, error) {
	out, err := http.NewRequestWithContext(in.Context(), http.MethodPost, "http://perigee/queue/"+function+"/"+name+"?"+in.URL.RawQuery, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	out.Header = withTrace(senderContext(in), eventHeaders(in.Header))
	if caller != "" {
		out.Header.Set(trigger.HeaderCallerRegion, caller)
	}
	return r.cfg.Control(to).RoundTrip(out)
}

func copyResponse(w http.ResponseWriter, resp *http.Response) {
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(w, resp.Body) // the client detects a truncated response
}

func textResponse(r *http.Request, status int, text string) *http.Response {
	h := http.Header{}
	if text != "" {
		text += "\n"
		h.Set("Content-Type", "text/plain; charset=utf-8")
	}
	resp := group.Respond(r, status, h, []byte(text))
	resp.Body = io.NopCloser(strings.NewReader(text)) // also for HEAD, where Respond omits it
	return resp
}

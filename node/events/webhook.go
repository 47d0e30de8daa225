package events

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/node/queue"
	"github.com/perigee-edge/perigee/state"
	"github.com/perigee-edge/perigee/webhook"
)

// MaxWebhook is how many bytes the body of a webhook has at most.
const MaxWebhook = 1_000_000

// Gate is a node's runtime that takes the webhooks of functions itself: the functions get them as messages, and nothing
// else that comes to these paths and could be taken for one.
type Gate struct {
	edgeproxy.Local
	Runner *Runner

	Secret func(ctx context.Context, function, name string) (string, error)         // opens the value of a function's secret
	Path   func(m *perigee.Manifest, r *http.Request) string                        // as the function sees it
	Now    func() time.Time                                                         // with a wrong clock put right, if the cluster can
	Refuse func(function string, revision perigee.RevisionID, request, text string) // tells the function's author
}

// Invoke implements edgeproxy.Local.
func (g *Gate) Invoke(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (edgeproxy.Result, error) {
	m := manifestOf(fn, rev)
	t := g.trigger(m, r)
	if kind := r.Header.Get(edgeproxy.HeaderTrigger); kind != "" { // another node may have sent it on
		ctx = perigee.WithTrigger(ctx, kind)
	}
	if t == nil {
		return g.Local.Invoke(ctx, fn, rev, w, r)
	}
	if a, ok := w.(edgeproxy.Accepter); ok {
		a.Accept()
	}
	status, text := g.take(ctx, m, t, r)
	if ctx.Err() != nil {
		return edgeproxy.Result{}, context.Cause(ctx)
	}
	if status >= http.StatusMultipleChoices {
		g.Refuse(fn.Name, rev, r.Header.Get(edgeproxy.HeaderRequestID), text)
	}
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "5")
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text+"\n") // a sender that is gone sends it again
	return edgeproxy.Result{}, nil
}

// manifestOf returns the manifest of one of a function's revisions.
func manifestOf(fn *perigee.Function, rev perigee.RevisionID) *perigee.Manifest {
	for _, kept := range fn.Kept {
		if kept.ID == rev {
			return &kept.Manifest
		}
	}
	return &fn.Live.Manifest
}

// trigger returns whose webhook a request would be; nil = it is for the function. What only reads is no webhook.
func (g *Gate) trigger(m *perigee.Manifest, r *http.Request) *perigee.Trigger {
	if len(m.On) == 0 || r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions || r.Header.Get(edgeproxy.HeaderTrigger) != "" {
		return nil
	}
	asked := ""
	for i := range m.On {
		if t := &m.On[i]; t.Webhook != "" {
			if asked == "" {
				asked = path.Clean("/" + g.Path(m, r))
			}
			if asked == path.Clean(seen(m, t)) {
				return t
			}
		}
	}
	return nil
}

// seen returns the path of a trigger's requests as the function sees it.
func seen(m *perigee.Manifest, t *perigee.Trigger) string {
	if len(m.Routes) > 0 && !m.Routes[0].StripPrefix {
		return m.Routes[0].Path + "/" + t.Path
	}
	return "/" + t.Path
}

// take checks a webhook and keeps it as a message. It returns what to answer.
func (g *Gate) take(ctx context.Context, m *perigee.Manifest, t *perigee.Trigger, r *http.Request) (status int, text string) {
	body, err := io.ReadAll(io.LimitReader(r.Body, MaxWebhook+1))
	if err != nil {
		return http.StatusBadRequest, fmt.Sprintf("The webhook ended before its time: %v.", err)
	}
	if len(body) > MaxWebhook {
		return http.StatusRequestEntityTooLarge, fmt.Sprintf("The webhook has more than %d bytes: have the sender send less of each event.", MaxWebhook)
	}
	secret, err := g.Secret(ctx, m.Name, t.Secret)
	if err != nil {
		return http.StatusServiceUnavailable, fmt.Sprintf("The webhook can't be checked: %v.", err)
	}
	e, err := webhook.Verify(t.Webhook, webhook.Secrets(secret), r.Header, body, g.Now())
	if err != nil {
		return http.StatusUnauthorized, fmt.Sprintf("This is no webhook that %s takes from %s: %v.", m.Name, t.Webhook, err)
	}
	known, err := g.Runner.keep(ctx, m, t, e, r, body)
	if err != nil {
		return http.StatusServiceUnavailable, fmt.Sprintf("The webhook is genuine, and was not kept: %v. Send it again.", err)
	}
	if known {
		return http.StatusOK, fmt.Sprintf("Event %s came before: it is not handled again.", e.ID)
	}
	return http.StatusAccepted, fmt.Sprintf("Event %s waits for %s.", e.ID, m.Name)
}

// keep has a webhook wait for its function, unless it came before. Its ID is noted after that: if this node dies in
// between, the sender has no answer, and what it sends again is the same message.
func (r *Runner) keep(ctx context.Context, manifest *perigee.Manifest, t *perigee.Trigger, e *webhook.Event, in *http.Request, body []byte) (known bool, err error) {
	function, name := manifest.Name, manifest.QueueNames()[slices.Index(manifest.On, *t)]
	sum := sha256.Sum256([]byte(e.ID))
	key := name + "/" + hex.EncodeToString(sum[:])
	resp, _, err := r.ask(ctx, function, state.Webhooks, http.MethodHead, key, "", nil, nil)
	if err == nil {
		return true, nil
	}
	if resp == nil || resp.StatusCode != http.StatusNotFound {
		return false, err
	}
	at := e.Time
	if at.IsZero() {
		at = time.Now()
	}
	m := queue.Message{ID: e.ID, Header: attributes(t, function, e.Type, at, ""), Body: body}
	for name, values := range in.Header {
		if !strings.HasPrefix(name, "Ce-") && !strings.HasPrefix(name, "Perigee-") && !strings.HasPrefix(name, "X-Forwarded-") && name != "Content-Length" {
			m.Header[name] = values
		}
	}
	m.Header.Set(triggerset.HeaderWebhook, triggerset.WebhookOrigin(manifest, t))
	// The gateway omits the region if it cannot locate the sender. Every callers rule applies to such a sender.
	m.Header.Set(triggerset.HeaderCaller, cmp.Or(in.Header.Get(triggerset.HeaderCaller), "unknown"))
	if in.URL.RawQuery != "" {
		m.Header.Set(triggerset.HeaderQuery, in.URL.RawQuery)
	}
	if err := r.cfg.Send(ctx, function, name, m); err != nil {
		return false, err
	}
	_, _, err = r.ask(ctx, function, state.Webhooks, http.MethodPut, key, "", nil, nil)
	return false, err
}

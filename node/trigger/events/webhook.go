package events

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest/webhook"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/storage/kv"
)

// MaxWebhook is the maximum size of a webhook body in bytes.
const MaxWebhook = 1_000_000

// Gate wraps a node's runtime and intercepts requests to webhook paths. It enqueues verified webhooks and
// rejects the rest, so that a function cannot mistake an unverified request for a webhook.
type Gate struct {
	edgeproxy.Local
	Runner *Runner

	Secret func(ctx context.Context, function, name string) (string, error)         // decrypts a function's secret
	Path   func(m *perigee.Manifest, r *http.Request) string                        // returns the path that the function would see
	Now    func() time.Time                                                         // returns the time, corrected for known clock skew
	Refuse func(function string, revision perigee.RevisionID, request, text string) // logs a rejection in the function's log
}

// Invoke implements edgeproxy.Local.
func (g *Gate) Invoke(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (edgeproxy.Result, error) {
	m := revisionManifest(fn, rev)
	t := g.matchWebhookTrigger(m, r)
	if kind := r.Header.Get(edgeproxy.HeaderTrigger); kind != "" { // the context does not survive a hop from another node
		ctx = perigee.WithTrigger(ctx, kind)
	}
	if t == nil {
		return g.Local.Invoke(ctx, fn, rev, w, r)
	}
	if a, ok := w.(edgeproxy.Accepter); ok {
		a.Accept()
	}
	status, text := g.receiveWebhook(ctx, m, t, r)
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
	_, _ = io.WriteString(w, text+"\n") // a disconnected sender retries
	return edgeproxy.Result{}, nil
}

var _ edgeproxy.WebhookReceiver = (*Gate)(nil)

// IsWebhook implements edgeproxy.WebhookReceiver.
func (g *Gate) IsWebhook(m *perigee.Manifest, r *http.Request) bool {
	return g.matchWebhookTrigger(m, r) != nil
}

// revisionManifest returns the manifest of one of a function's revisions.
func revisionManifest(fn *perigee.Function, rev perigee.RevisionID) *perigee.Manifest {
	for _, kept := range fn.Kept {
		if kept.ID == rev {
			return &kept.Manifest
		}
	}
	return &fn.Live.Manifest
}

// matchWebhookTrigger returns the webhook trigger that a request addresses, or nil if the function handles the request.
// Read-only methods are never webhooks.
func (g *Gate) matchWebhookTrigger(m *perigee.Manifest, r *http.Request) *perigee.Trigger {
	if len(m.On) == 0 || isReadOnlyMethod(r.Method) || r.Header.Get(edgeproxy.HeaderTrigger) != "" {
		return nil
	}

	asked := ""
	for i := range m.On {
		if t := &m.On[i]; t.Webhook != "" {
			if asked == "" {
				asked = path.Clean("/" + g.Path(m, r))
			}
			if asked == path.Clean(pathSeenByFunction(m, t)) {
				return t
			}
		}
	}
	return nil
}

func isReadOnlyMethod(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// pathSeenByFunction returns the path of a trigger's requests as the function sees it.
func pathSeenByFunction(m *perigee.Manifest, t *perigee.Trigger) string {
	if len(m.Routes) > 0 && !m.Routes[0].StripPrefix {
		return m.Routes[0].Path + "/" + t.Path
	}
	return "/" + t.Path
}

// receiveWebhook verifies and enqueues a webhook, and returns the response.
func (g *Gate) receiveWebhook(ctx context.Context, m *perigee.Manifest, t *perigee.Trigger, r *http.Request) (status int, text string) {
	body, err := io.ReadAll(io.LimitReader(r.Body, MaxWebhook+1))
	if err != nil {
		return http.StatusBadRequest, fmt.Sprintf("Cannot read the webhook body: %v.", err)
	}
	if len(body) > MaxWebhook {
		return http.StatusRequestEntityTooLarge, fmt.Sprintf("The webhook body exceeds %d bytes. Configure the sender to send smaller events.", MaxWebhook)
	}
	secret, err := g.Secret(ctx, m.Name, t.Secret)
	if err != nil {
		return http.StatusServiceUnavailable, fmt.Sprintf("Cannot verify the webhook: %v.", err)
	}
	e, err := webhook.Verify(t.Webhook, webhook.Secrets(secret), r.Header, body, g.Now())
	if err != nil {
		return http.StatusUnauthorized, fmt.Sprintf("The function %s rejected this %s webhook: %v.", m.Name, t.Webhook, err)
	}
	known, err := g.Runner.enqueueWebhook(ctx, m, t, e, r, body)
	if err != nil {
		return http.StatusServiceUnavailable, fmt.Sprintf("The webhook is valid but could not be stored: %v. Send it again.", err)
	}
	if known {
		return http.StatusOK, fmt.Sprintf("Event %s is a duplicate and will not be delivered again.", e.ID)
	}
	return http.StatusAccepted, fmt.Sprintf("Event %s is queued for %s.", e.ID, m.Name)
}

// enqueueWebhook enqueues a webhook unless it is a duplicate. The ID is recorded last. If the node dies in
// between, the sender retries and the queue discards the duplicate.
func (r *Runner) enqueueWebhook(ctx context.Context, manifest *perigee.Manifest, t *perigee.Trigger, e *webhook.Event, in *http.Request, body []byte) (known bool, err error) {
	function, name := manifest.Name, manifest.QueueNames()[slices.Index(manifest.On, *t)]
	sum := sha256.Sum256([]byte(e.ID))
	key := name + "/" + hex.EncodeToString(sum[:])
	seen := r.bucket(function, kv.Webhooks)
	_, err = seen.Get(ctx, key)
	if err == nil {
		return true, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	at := e.Time
	if at.IsZero() {
		at = time.Now()
	}
	m := queue.Message{ID: e.ID, Header: cloudEventHeaders(t, function, e.Type, at, ""), Body: body}
	for name, values := range in.Header {
		isReserved := strings.HasPrefix(name, "Ce-") || strings.HasPrefix(name, "Perigee-") || strings.HasPrefix(name, "X-Forwarded-")
		if !isReserved && name != "Content-Length" {
			m.Header[name] = values
		}
	}
	m.Header.Set(trigger.HeaderWebhookIdentity, trigger.EncodeWebhookIdentity(manifest, t))

	// The gateway omits the region if it cannot locate the sender. All of the function's placement.callers rules then
	// apply.
	m.Header.Set(trigger.HeaderCallerRegion, cmp.Or(in.Header.Get(trigger.HeaderCallerRegion), "unknown"))
	if in.URL.RawQuery != "" {
		m.Header.Set(trigger.HeaderWebhookQuery, in.URL.RawQuery)
	}

	if err := r.cfg.Send(ctx, function, name, m); err != nil {
		return false, err
	}
	_, err = seen.Put(ctx, key, nil, kv.PutOptions{})
	return false, err
}

package triggerset

import (
	"context"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
)

// These headers of a stored message describe the request that submitted it. Senders cannot set them, and
// gateways of every release strip them before the function runs.
const (
	HeaderCaller  = "Perigee-Client-Region" // the sender's region, for placement.callers
	HeaderQuery   = "Perigee-Query"         // the query string of a webhook
	HeaderWebhook = "Perigee-Webhook"       // see WebhookOrigin
)

// Delivery passes the details of one trigger request to the gateway and back.
type Delivery struct {
	Trigger Trigger
	Caller  perigee.Region // the region to which placement.callers applies; "" means this node's
	Query   string

	Overloaded bool // set by the gateway if the function did not run for lack of capacity
}

type deliveryContextKey struct{}

// WithDelivery returns a context for the request that d describes.
func WithDelivery(ctx context.Context, d *Delivery) context.Context {
	return context.WithValue(ctx, deliveryContextKey{}, d)
}

// DeliveryFrom returns the Delivery of a context, or nil.
func DeliveryFrom(ctx context.Context) *Delivery {
	d, _ := ctx.Value(deliveryContextKey{}).(*Delivery)
	return d
}

// WebhookOrigin encodes the data that RenamedWebhook needs: the scheme and the secret name of the trigger
// that accepts an event, and the paths of the manifest's other triggers that share both.
func WebhookOrigin(m *perigee.Manifest, t *perigee.Trigger) string {
	origin := url.Values{"scheme": {t.Webhook}, "secret": {t.Secret}}
	for _, o := range m.On {
		if o.Webhook == t.Webhook && o.Secret == t.Secret && o.Where() != t.Where() {
			origin.Add("sibling", o.Where())
		}
	}
	return origin.Encode()
}

// RenamedWebhook returns the trigger that replaced the one which accepted an event. That is the only
// trigger with the same scheme and secret name whose path was not in use at the time.
func RenamedWebhook(triggers []Trigger, origin string) (Trigger, bool) {
	was, _ := url.ParseQuery(origin) // an invalid origin matches nothing
	matches := slices.DeleteFunc(slices.Clone(triggers), func(t Trigger) bool {
		return t.Webhook == "" || t.Webhook != was.Get("scheme") || t.Secret != was.Get("secret") || slices.Contains(was["sibling"], t.Where())
	})
	if len(matches) != 1 {
		return Trigger{}, false
	}
	return matches[0], true
}

package trigger

import (
	"context"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
)

// These headers of a stored message describe the request that submitted it. Senders cannot set them, and
// gateways of every release strip them before the function runs.
const (
	HeaderCallerRegion    = "Perigee-Client-Region" // the sender's region, for placement.callers
	HeaderWebhookQuery    = "Perigee-Query"         // the query string of a webhook
	HeaderWebhookIdentity = "Perigee-Webhook"       // identifies the trigger that accepted a webhook; see EncodeWebhookIdentity
)

// Delivery describes one request that a trigger sends to its function. It travels in the request's context, and the
// gateway reports overload in it.
type Delivery struct {
	Trigger      Trigger
	CallerRegion perigee.Region // the region to which placement.callers applies; "" means this node's
	Query        string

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

// EncodeWebhookIdentity encodes the data that FindRenamedWebhook needs: the scheme and the secret name of the trigger
// that accepts an event, and the paths of the manifest's other triggers that share both.
func EncodeWebhookIdentity(m *perigee.Manifest, t *perigee.Trigger) string {
	origin := url.Values{"scheme": {t.Webhook}, "secret": {t.Secret}}
	for _, o := range m.On {
		if o.Webhook == t.Webhook && o.Secret == t.Secret && o.Where() != t.Where() {
			origin.Add("sibling", o.Where())
		}
	}
	return origin.Encode()
}

// FindRenamedWebhook finds the trigger for a queued webhook whose path has since been changed by a deploy. origin comes
// from EncodeWebhookIdentity. The result is the only trigger with the same scheme and secret name whose path did not
// exist when the webhook arrived.
func FindRenamedWebhook(triggers []Trigger, origin string) (Trigger, bool) {
	was, _ := url.ParseQuery(origin) // an invalid origin matches nothing
	matches := slices.DeleteFunc(slices.Clone(triggers), func(t Trigger) bool {
		return t.Webhook == "" || t.Webhook != was.Get("scheme") || t.Secret != was.Get("secret") || slices.Contains(was["sibling"], t.Where())
	})
	if len(matches) != 1 {
		return Trigger{}, false
	}
	return matches[0], true
}

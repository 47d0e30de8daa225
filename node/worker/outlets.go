package worker

import (
	"context"
	"net"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/assets"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/egress"
)

// outlets is how a loaded revision reaches others.
type outlets struct {
	sender *egress.Transport // for the guest's own requests to others; nil = it may make none
	guest  http.RoundTripper // for all that it sends: to others, its state and queues
	next   http.Handler      // what its handler wraps
	files  *site             // next, if that is its files
	origin *egress.Next      // next, if not
}

// newOutlets makes the outlets that a revision's manifest asks for.
func (r *Replicator) newOutlets(rev *perigee.Revision, b *bundle.Bundle) (o outlets, err error) {
	e, m := r.egress, &rev.Manifest
	if len(m.Outbound)+len(m.State)+len(m.On) > 0 || m.Source != "" {
		if o.sender, err = e.Transport(m.Name, m.Outbound); err != nil {
			return o, err
		}
		o.guest = r.messages(m, r.state.Transport(m.Name, m.State, o.sender))
	}
	local := map[string]http.Handler{}
	if m.Source != "" {
		local[cacheHost] = r.guestCache.Handler(m.Name + "/" + string(rev.ID))
		o.guest = localHosts{local, o.guest}
	}
	if m.Next == "" || m.Next == "files" {
		o.files = newSite(rev, b)
		o.next, local[assetsHost] = o.files, o.files
		if !m.Assets.IsZero() {
			o.files.router, err = assets.New(b.Files, m.Assets)
		}
		return o, err
	}
	if o.origin, err = e.Next(m.Name, m.Next); err != nil {
		return o, err
	}
	o.next = o.origin
	return o, nil
}

// nextFor returns what the handler wraps, for a client that asked for a path which the guest gets as given.
func (o *outlets) nextFor(asked, given string) http.Handler {
	if o.files != nil {
		return o.files.from(asked, given)
	}
	return o.next
}

// dialer opens the guest's own connections; nil if it may have none.
func (o *outlets) dialer() func(ctx context.Context, address string) (net.Conn, error) {
	if o.sender == nil {
		return nil
	}
	return o.sender.Dial
}

// close ends idle connections, when the revision is unloaded.
func (o *outlets) close() {
	if o.sender != nil {
		o.sender.Close()
	}
	if o.origin != nil {
		o.origin.Close()
	}
}

package join

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/peerlink"
	"github.com/perigee-edge/perigee/node/control"
)

// reacher tries whether members of the cluster reach an address that a joining node says is its own.
// This node alone can't tell: behind NAT, the way back to a node that it has just talked to may be
// open although others find it closed. So others are asked, too, over the control connection:
//
//	POST /reach    an address "IP:PORT" -> 204, or 409 and why not
type reacher struct {
	self    perigee.NodeClaims
	view    func() *perigee.View
	reach   func(context.Context, netip.AddrPort) error // from here
	control func(perigee.NodeID) http.RoundTripper
	limit   *rate.Limiter // bounds what other members ask
}

const (
	reachOthers = 2               // members that try, too
	reachTime   = 5 * time.Second // for one member's try
	reachRate   = 5               // a second
	reachBurst  = 20
)

func newReacher(self perigee.NodeClaims, view func() *perigee.View, link *peerlink.Link) *reacher {
	return &reacher{self: self, view: view, reach: link.Reach, control: link.Control, limit: rate.NewLimiter(reachRate, reachBurst)}
}

// check requires that this node and, of the others that it asks, at least one reach the address.
// Others that do not answer are not counted.
func (c *reacher) check(ctx context.Context, addr netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, reachTime)
	defer cancel()
	others := c.others()
	failed := make([]error, len(others))
	var wg sync.WaitGroup
	for i, p := range others {
		wg.Go(func() { failed[i] = c.ask(ctx, p.ID, addr) })
	}
	err := c.reach(ctx, addr)
	wg.Wait()
	var blocked []string
	reached := 0
	for i, p := range others {
		switch {
		case failed[i] == nil:
			reached++
		case errors.Is(failed[i], errBlocked):
			blocked = append(blocked, fmt.Sprintf("%s (%s)", p.ID, p.Region))
		}
	}
	if err != nil {
		blocked = append([]string{fmt.Sprintf("%s (%s)", c.self.ID, c.self.Region)}, blocked...)
	} else if len(blocked) == 0 || reached > 0 {
		return nil
	}
	return &refused{
		status: http.StatusConflict, deaf: err != nil,
		text: fmt.Sprintf(
			"udp %s is not reachable from %s: open that port for UDP in the new node's firewall (or for TCP if "+
				"the network drops UDP), or specify a reachable address with --advertise IP:PORT; the token is "+
				"still valid",
			addr, strings.Join(blocked, ", ")),
	}
}

// others chooses members to ask, those in other regions first.
func (c *reacher) others() []*perigee.Peer {
	var far, near []*perigee.Peer
	for _, p := range c.view().Observed.ByID() {
		switch {
		case p.ID == c.self.ID || p.State != perigee.NodeAlive || p.Draining:
		case p.Region != c.self.Region:
			far = append(far, p)
		default:
			near = append(near, p)
		}
	}
	all := append(far, near...)
	return all[:min(len(all), reachOthers)]
}

// errBlocked is the answer of a member that tried and did not reach the address.
var errBlocked = errors.New("address is unreachable")

func (c *reacher) ask(ctx context.Context, id perigee.NodeID, addr netip.AddrPort) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee/reach", strings.NewReader(addr.String()))
	if err != nil {
		return err
	}
	resp, err := c.control(id).RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusNoContent:
		return nil
	case http.StatusConflict:
		return errBlocked
	}
	return errors.New(control.ErrorText(resp.Body))
}

// handler does for other members what ask asks.
func (c *reacher) handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, err := io.ReadAll(io.LimitReader(control.PacedReader(w, r, time.Now().Add(control.StallTime)), 100))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		addr, err := parseAdvertise(string(text), netip.Addr{})
		switch {
		case err != nil:
			http.Error(w, err.Error(), http.StatusBadRequest)
		case !c.limit.Allow():
			http.Error(w, "too many reachability checks", http.StatusTooManyRequests)
		default:
			ctx, cancel := context.WithTimeout(r.Context(), reachTime)
			defer cancel()
			control.Done(w, c.reach(ctx, addr))
		}
	})
}

package certs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

// MaxImport is the maximum size of a JSON certificate import.
const MaxImport = 64 << 10

// The calls that other nodes make to an issuer.
var (
	// The pending challenges for a host, and the dns-01 challenges that the node's name server answers.
	challengesMethod    = peercall.Method[string, []acme.Challenge]{Route: "GET /web/challenges", Param: "host"}
	dnsChallengesMethod = peercall.Method[string, []string]{Route: "GET /web/dns-challenges", Param: "domain", Timeout: peercall.AskTime}

	// The state of the node's orders by name, and that of its order for a customer's domain.
	ordersMethod      = peercall.Method[peercall.None, map[string]certOrder]{Route: "GET /web/orders"}
	domainOrderMethod = peercall.Method[string, domainOrderReport]{Route: "GET /web/domains/order", Param: "host"}

	// Check the DNS records of a customer's domain now. The reply is that of summarizeClaims.
	checkDomainMethod = peercall.Method[string, string]{Route: "POST /web/domains/check", Param: "host"}

	// Renew a name now, or import a certificate, if the node is responsible for it.
	renewMethod  = peercall.Method[string, peercall.None]{Route: "POST /web/renew", Param: "name"}
	importMethod = peercall.Method[*admin.CertImport, peercall.None]{Route: "POST /web/import"}

	// Order a name for a while, because the caller cannot reach the CA. With renew=true, renew it now.
	takeoverMethod = peercall.Method[url.Values, peercall.None]{Route: "POST /web/takeover", Timeout: takeoverTimeout}
)

// Handle registers the issuer's endpoints for peers. trackWrite wraps the handlers that write, so that an upgrade can
// cancel them.
func (s *Issuer) Handle(mux *http.ServeMux, trackWrite func(http.Handler) http.Handler) {
	s.domains.handle(mux, trackWrite)
	challengesMethod.Handle(mux, func(_ context.Context, _ perigee.NodeClaims, host string) ([]acme.Challenge, error) {
		return s.localChallenges(host), nil
	})
	dnsChallengesMethod.Handle(mux, s.localDNSChallenges)
	ordersMethod.Handle(mux, func(context.Context, perigee.NodeClaims, peercall.None) (map[string]certOrder, error) {
		return s.orderSnapshot(), nil
	})
	renewMethod.Handle(mux, func(_ context.Context, _ perigee.NodeClaims, name string) (peercall.None, error) {
		return peercall.None{}, s.renewNow(name)
	})
	takeoverMethod.Handle(mux, func(_ context.Context, _ perigee.NodeClaims, q url.Values) (peercall.None, error) {
		return peercall.None{}, s.takeOver(q.Get("name"), q.Get("renew") == "true")
	})

	// Unlike Method.Handler, this limits the time for reading the body, because an upgrade waits for it.
	mux.Handle(importMethod.Route, trackWrite(peercall.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		var in admin.CertImport
		err := json.NewDecoder(http.MaxBytesReader(w, io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(peercall.StallTime))), MaxImport)).Decode(&in)
		if err == nil {
			err = s.importCert(r.Context(), &in)
		}
		peercall.Done(w, peercall.OrRestarts(r.Context(), err))
	})))
}

// Status returns the certificate status of every function host. certs holds this node's certificates.
func (s *Issuer) Status(ctx context.Context, certs *Certs) []admin.CertStatus {
	view := s.cfg.Gossip.View()
	orders, takers := s.ordersOfAllIssuers(ctx)
	isPending := func(name string) bool { return orders[name].Running || orders[name].Error != "" }

	byName := map[string]*admin.CertStatus{}
	for host := range view.Desired.Hosts() {
		c := &admin.CertStatus{Host: host, From: "cluster"}
		name := host
		if e := view.Desired.CertificateFor(host); e != nil {
			name = e.Name
			c = &admin.CertStatus{
				Host:    name,
				From:    "public",
				Expires: e.Expires,
				Created: e.Created,
				By:      e.By,
				Here:    certs.ForHost(host) != nil,
			}
		} else if wildcard := manifest.WildcardOf(host); isPending(wildcard) {
			name, c.Host = wildcard, wildcard // show the state of the first order
		}
		if isPending(host) { // it uses the wildcard only until it has its own certificate
			name, c.Host = host, host
		}

		if o, ok := orders[name]; ok {
			c.Issuer, c.Running, c.Error, c.Next = cmp.Or(takers[name], s.responsibleIssuer(view, name)), o.Running, o.Error, o.NextAttempt
		}
		byName[name] = c
	}

	list := make([]admin.CertStatus, 0, len(byName))
	for _, c := range byName {
		list = append(list, *c)
	}
	slices.SortFunc(list, func(a, b admin.CertStatus) int { return cmp.Compare(a.Host, b.Host) })
	return list
}

// ordersOfAllIssuers returns the orders by name, and the issuers that have taken some of them over. The state of an order
// that was handed over counts only if no other issuer reports one.
func (s *Issuer) ordersOfAllIssuers(ctx context.Context) (map[string]certOrder, map[string]perigee.NodeID) {
	orders, takers := map[string]certOrder{}, map[string]perigee.NodeID{}
	merge := func(more map[string]certOrder) {
		for name, o := range more {
			if o.TakenOverBy != "" {
				takers[name] = o.TakenOverBy
			}
			if _, known := orders[name]; !known || o.TakenOverBy == "" {
				orders[name] = o
			}
		}
	}

	merge(s.orderSnapshot())
	for _, theirs := range queryIssuers(ctx, s, ordersMethod, peercall.None{}) {
		merge(theirs)
	}
	return orders, takers
}

// Renew asks the responsible issuer to order a new certificate.
func (s *Issuer) Renew(ctx context.Context, name string) error {
	if d := s.cfg.Gossip.View().Desired.ServedDomain(name); d != nil {
		return fmt.Errorf("renew %s: it is a customer's domain, which is renewed automatically: see `perigee domain show %s %[1]s`", name, d.Function)
	}

	to := s.responsibleIssuer(s.cfg.Gossip.View(), name)
	if to == s.self() {
		return s.renewNow(name)
	}
	return forwardToIssuer(ctx, s, to, renewMethod, name)
}

// Import distributes an externally issued certificate through the responsible issuer.
func (s *Issuer) Import(ctx context.Context, in *admin.CertImport) error {
	to := s.responsibleIssuer(s.cfg.Gossip.View(), in.Host)
	if to == s.self() {
		return s.importCert(ctx, in)
	}
	return forwardToIssuer(ctx, s, to, importMethod, in)
}

// forwardToIssuer forwards a request to the responsible issuer.
func forwardToIssuer[Request any](ctx context.Context, s *Issuer, to perigee.NodeID, m peercall.Method[Request, peercall.None], request Request) error {
	if to == "" {
		return errors.New("no node with the role issuer is up: start one (`perigee node ls` shows the roles)")
	}
	ctx, done := peercall.Outlasting(ctx)
	defer done()
	_, err := m.Send(ctx, s.cfg.Control(to), request)
	return err
}

// Challenges returns the pending ACME challenges for a host from any issuer.
func (s *Issuer) Challenges(ctx context.Context, host string) []acme.Challenge {
	if here := s.localChallenges(host); len(here) > 0 {
		return here
	}
	for _, there := range queryIssuers(ctx, s, challengesMethod, host) {
		if len(there) > 0 {
			return there
		}
	}
	return nil
}

func (s *Issuer) localChallenges(host string) (list []acme.Challenge) {
	list = s.domains.probeChallenges(host)
	for _, c := range []*acme.Client{s.acmeClient.Load(), s.previousClient.Load()} {
		if c != nil {
			list = append(list, c.Challenges(host)...)
		}
	}
	return list
}

// orderSnapshot returns a snapshot of this node's orders.
func (s *Issuer) orderSnapshot() map[string]certOrder {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[string]certOrder, len(s.orders))
	for name, o := range s.orders {
		if time.Since(o.publishedAt) > certSpreadTime {
			o.NewExpiry = time.Time{}
		}
		out[name] = *o
	}
	return out
}

// renewNow schedules an immediate renewal on this node.
func (s *Issuer) renewNow(name string) error {
	if s.acmeClient.Load() == nil {
		return fmt.Errorf("renew %s: no public CA is configured on %s, which is responsible for it: see acme_email in node.toml", name, s.self())
	}
	isNeeded := slices.Contains(s.namesNeedingCerts(s.cfg.Gossip.View()), name)

	s.mu.Lock()
	defer s.mu.Unlock()
	if isNeeded && s.orders[name] == nil { // Run has not got to it yet, as in the seconds after a start
		s.orders[name] = &certOrder{}
	}
	o := s.orders[name]
	if o == nil {
		return fmt.Errorf("renew %s: no function serves a public host with this name: `perigee cert ls` lists the hosts", name)
	}
	o.renewalRequested, o.operatorWaits, o.NextAttempt = true, true, time.Time{}
	s.checkSoon()
	return nil
}

// importCert validates and distributes an imported certificate.
func (s *Issuer) importCert(ctx context.Context, in *admin.CertImport) error {
	c := &acme.Certificate{Chain: in.Chain, Key: in.Key}
	cert, err := c.Parse(in.Host)
	if err != nil {
		return fmt.Errorf("import a certificate for %s: %w", in.Host, err)
	}
	if !time.Now().Before(cert.Leaf.NotAfter) {
		return fmt.Errorf("import a certificate for %s: it expired at %v", in.Host, cert.Leaf.NotAfter)
	}
	if route := s.cfg.Gossip.View().Desired.SubjectFor(in.Host); route != in.Host {
		return fmt.Errorf("import a certificate for %s: it uses the certificate of the route %s: import that, or add a route for this host", in.Host, route)
	}
	if s.cfg.Gossip.View().Desired.ServedDomain(in.Host) != nil {
		return fmt.Errorf("import a certificate for %s: a customer's domain cannot use one: add a route for this host", in.Host)
	}
	if len(s.cfg.Gossip.View().Desired.FunctionsAt(in.Host)) == 0 {
		return fmt.Errorf("import a certificate for %s: no function serves this host: deploy one first", in.Host)
	}
	if err := s.publishAndWait(ctx, perigee.WebName{Item: perigee.WebCertificate, Name: in.Host}, cert.Leaf.NotAfter, c); err != nil {
		return err
	}

	// The import settles an order that has failed or was postponed.
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.orders[in.Host]; o != nil {
		o.NextAttempt, o.renewalRequested = time.Time{}, false
	}
	return nil
}

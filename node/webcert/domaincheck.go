package webcert

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/domainname"
	"github.com/perigee-edge/perigee/internal/cluster/ingress"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/cluster/routehost"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
)

const (
	domainProbeTimeout  = 4 * time.Second
	maxProbeHeaderBytes = 64 << 10
	maxFoundRecords     = 8
	hiddenAddress       = "a private address"
)

// dnsCheck says where a host leads.
type dnsCheck struct {
	leadsHere  bool
	isDirect   bool     // all its addresses are those of gateways, so there is no CDN
	hasFailed  bool     // its name servers gave no answer
	isOwnFault bool     // the cluster's domain gave none either
	alias      string   // the target of its CNAME record
	found      []string // see perigee.DomainProgress; empty if it leads here
}

// step does the next piece of work for a host. The caller holds t.work.
func (s *domainIssuer) step(ctx context.Context, host string, t *domainTask, mayOrder bool) error {
	view := s.gossip.View()
	if !s.isResponsible(view, host) {
		return nil
	}

	owner := view.Desired.ServedDomain(host)
	if owner != nil && s.needsResealing(view, owner) {
		return s.reseal(ctx, view, owner)
	}
	if owner != nil && mayOrder {
		return s.orderIfAllowed(ctx, owner, t)
	}

	check, err := s.checkAndRecord(ctx, host, t)
	if owner = s.gossip.View().Desired.ServedDomain(host); err != nil || owner == nil || !check.leadsHere {
		return err
	}
	return s.reviewCertificate(ctx, owner)
}

// checkAndRecord checks a host, and records the result for its claims. It removes those that have waited too long.
func (s *domainIssuer) checkAndRecord(ctx context.Context, host string, t *domainTask) (dnsCheck, error) {
	check := s.checkDNS(ctx, host)
	if ctx.Err() != nil {
		return check, ctx.Err()
	}
	s.update(func() { t.checkedAt, t.lastCheck = time.Now(), check })

	// Only the address is known to lead here. A CNAME record also says which function the host's owner means.
	d := s.gossip.View().Desired
	claims := slices.Clone(d.Domains.Claims(host))
	isMeant := func(c *perigee.Domain) bool { return !c.Lost && check.alias == routehost.Target(c.Function, d.Domain) }
	if i := slices.IndexFunc(claims, isMeant); i > 0 {
		claims[0], claims[i] = claims[i], claims[0]
	}

	hasOwner := d.Domains.Owner(host) != nil
	for _, claim := range claims {
		next := *claim
		if claim.IsOwner() || !hasOwner {
			next.DomainProgress = progressAfterCheck(d, claim, check, time.Now())
			hasOwner = next.Verified != 0
		}
		next.Unchecked = check.isOwnFault

		// The cluster's own resolver may be the one that fails, which must not cost a customer a working domain.
		deadline := next.Deadline()
		mayExpire := !deadline.IsZero() && !(next.IsOwner() && check.hasFailed)

		var err error
		if mayExpire && time.Now().After(deadline) {
			err = s.submit(ctx, &record.Domain{Function: claim.Function, Host: host, Removed: true, Chain: s.identity.Chain()})
		} else {
			err = s.publishProgress(ctx, claim, next.DomainProgress)
		}
		if err != nil {
			return check, err
		}
	}
	return check, nil
}

// progressAfterCheck returns the progress of a claim that no other one has beaten.
func progressAfterCheck(d *perigee.Desired, claim *perigee.Domain, check dnsCheck, now time.Time) perigee.DomainProgress {
	if claim.Verified == 0 && !claim.ByOperator && namesAnotherFunction(d, claim, check.alias) {
		check = dnsCheck{found: []string{"CNAME " + check.alias}}
	}

	p := claim.DomainProgress
	if !check.leadsHere {
		p.State, p.Found = perigee.DomainWaiting, check.found
		switch {
		case check.isOwnFault:
			p.Reason = "This service cannot look up DNS records at the moment."
		case check.hasFailed:
			p.Reason = "The domain's name servers did not answer."
		case len(check.found) == 0:
			p.Reason = "The domain has no DNS record yet, or only a private address."
		default:
			p.Reason = "The domain's DNS records lead elsewhere."
		}
		if p.Verified != 0 && p.AwaySince == 0 {
			p.AwaySince = now.UnixMicro()
		}
		return p
	}

	p.Found, p.AwaySince = nil, 0
	if p.Verified == 0 {
		if reason := whyNotAdmitted(d, claim); reason != "" {
			p.State, p.Reason = perigee.DomainFailing, reason
			return p
		}
		p.Verified = now.UnixMicro()
	} else if p.State != perigee.DomainWaiting {
		return p
	}

	p.State, p.Reason = perigee.DomainOrdering, ""
	if claim.Certificate != nil && now.Before(claim.Certificate.Expires) {
		p.State = perigee.DomainActive
	}
	return p
}

// namesAnotherFunction reports whether the target of a CNAME record is that of a function other than the claim's.
func namesAnotherFunction(d *perigee.Desired, claim *perigee.Domain, alias string) bool {
	function, domain, _ := strings.Cut(alias, ".")
	return domain == d.Domain && function != claim.Function && d.Functions[function] != nil
}

// whyNotAdmitted repeats the checks of the node that took a claim, which may have had a stale View.
func whyNotAdmitted(d *perigee.Desired, claim *perigee.Domain) string {
	m := &d.Functions[claim.Function].Live.Manifest
	_, isPublic := m.DomainRoute()
	_, isReserved := domainname.Reserved(d, claim.Host)
	parsed, _ := domainname.Parse(claim.Host)

	switch {
	case parsed != claim.Host || d.HasRoute(claim.Host) || (isReserved && !claim.ByOperator):
		return "This name cannot be used on this service."
	case !isPublic:
		return "The site is not public."
	case claim.ByFunction && d.Domains.Counts()[claim.Function].Verified >= m.MaxDomains:
		return "This service has reached its limit of domains."
	}
	return ""
}

func (s *domainIssuer) checkDNS(ctx context.Context, host string) dnsCheck {
	answer, err := s.lookUpInTime(ctx, host)
	if err != nil {
		return dnsCheck{hasFailed: true, isOwnFault: s.cannotResolve(ctx)}
	}

	gateways := ingress.DomainAddrs(s.gossip.View(), func(*perigee.Peer) bool { return true })
	others := slices.DeleteFunc(slices.Clone(answer.Addrs), func(a netip.Addr) bool { return slices.Contains(gateways, a) })
	check := dnsCheck{alias: answer.Alias(), isDirect: len(answer.Addrs) > 0 && len(others) == 0}
	check.leadsHere = check.isDirect || s.probe(ctx, host, others)
	if check.leadsHere {
		return check
	}

	if check.alias != "" {
		check.found = []string{"CNAME " + record.OneLine(check.alias)}
	}

	// The machine's resolver may know internal names, and a stranger's CNAME record can name any of them. Such a name must
	// look like one that does not exist.
	if len(others) == len(answer.Addrs) && !slices.ContainsFunc(others, ingress.IsPublic) {
		return check
	}
	for _, a := range others[:min(len(others), maxFoundRecords)] {
		value := hiddenAddress
		if ingress.IsPublic(a) {
			value = a.String()
		}
		check.found = append(check.found, ingress.RecordType(a)+" "+value)
	}
	check.found = slices.Compact(check.found)
	return check
}

func (s *domainIssuer) lookUpInTime(ctx context.Context, host string) (freshdns.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout)
	defer cancel()
	return s.lookUpHost(ctx, host)
}

// cannotResolve reports whether lookups also fail for a name that no customer controls. The name need not exist.
func (s *domainIssuer) cannotResolve(ctx context.Context) bool {
	domain := s.gossip.View().Desired.Domain
	if domain == "" {
		return false
	}
	_, err := s.lookUpInTime(ctx, domain)
	return err != nil
}

// probe reports whether a proxy at the addresses passes requests for a host on to this cluster. It asks for a challenge of
// its own making, as the CA would.
func (s *domainIssuer) probe(ctx context.Context, host string, addrs []netip.Addr) bool {
	if len(addrs) == 0 {
		return false
	}
	challenge := acme.Challenge{Type: acme.TypeHTTP, Host: host, Token: rand.Text(), KeyProof: rand.Text()}
	s.probes.Store(host, challenge)
	defer s.probes.Delete(host)

	// It follows no redirect, but tries HTTPS, to which a CDN may send visitors.
	for _, scheme := range []string{"http", "https"} {
		if s.fetchProof(ctx, scheme+"://"+host+"/.well-known/acme-challenge/"+challenge.Token, addrs) == challenge.KeyProof {
			return true
		}
	}
	return false
}

// fetchProof returns the start of a response's body, or "". It connects only to those of addrs that the guard allows.
func (s *domainIssuer) fetchProof(ctx context.Context, url string, addrs []netip.Addr) string {
	ctx, cancel := context.WithTimeout(ctx, domainProbeTimeout)
	defer cancel()

	transport := &http.Transport{
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true}, // the host has no certificate yet
		MaxResponseHeaderBytes: maxProbeHeaderBytes,
		DisableKeepAlives:      true,
		DialContext: func(_ context.Context, _, address string) (conn net.Conn, err error) {
			_, port, _ := net.SplitHostPort(address)
			for _, a := range addrs[:min(len(addrs), maxFoundRecords)] {
				if conn, err = s.dialChecked(ctx, net.JoinHostPort(a.String(), port)); err == nil {
					break
				}
			}
			return conn, err
		},
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return ""
	}
	r.Header.Set("User-Agent", "perigee-probe")
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()

	body, _ := io.ReadAll(io.LimitReader(resp.Body, 256)) // a partial body does not match
	return string(body)
}

// dialChecked returns a connection that the guard allows, and that is closed when ctx is done.
func (s *domainIssuer) dialChecked(ctx context.Context, address string) (net.Conn, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	if err := s.allowDial(addr); err != nil {
		return nil, err
	}

	conn, err := s.dial(ctx, "tcp", address)
	if err == nil {
		context.AfterFunc(ctx, func() { conn.Close() })
	}
	return conn, err
}

// publishProgress records a claim's progress if that has changed, and keeps its certificate.
func (s *domainIssuer) publishProgress(ctx context.Context, claim *perigee.Domain, p perigee.DomainProgress) error {
	if reflect.DeepEqual(p, claim.DomainProgress) {
		return nil
	}

	var sealed []byte
	if claim.Certificate != nil {
		sealed = claim.Certificate.Sealed
	}
	return s.publishState(ctx, claim, p, claim.Chain, sealed)
}

func (s *domainIssuer) publishState(ctx context.Context, claim *perigee.Domain, p perigee.DomainProgress, chain [][]byte, sealed []byte) error {
	return s.submit(ctx, &record.DomainState{
		Function:     claim.Function,
		Host:         claim.Host,
		Claimed:      record.HLC(claim.Claimed),
		Progress:     p,
		Certificates: chain,
		Sealed:       sealed,
		Chain:        s.identity.Chain(),
	})
}

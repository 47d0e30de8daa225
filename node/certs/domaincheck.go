package certs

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
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/placement/ingress"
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
	isProxied  bool     // it may be behind a CDN: port 80 responds at an address that no gateway advertises
	hasFailed  bool     // its name servers gave no answer
	isOwnFault bool     // the cluster's domain gave none either
	alias      string   // the target of its own CNAME record
	selected   string   // the first function whose default host is among its aliases
	found      []string // see perigee.DomainProgress; empty if it leads here
}

// step does the next piece of work for a host. The caller holds t.work.
func (s *domainIssuer) step(ctx context.Context, host string, t *domainTask, mayOrder bool) error {
	view := s.cfg.Gossip.View()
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
	if owner = s.cfg.Gossip.View().Desired.ServedDomain(host); err != nil || owner == nil || !check.leadsHere {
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

	for _, claim := range displacedClaims(s.cfg.Gossip.View().Desired, host, check) {
		s.log.Info("a domain's CNAME record has moved it to another function", "host", host, "from", claim.Function, "to", check.selected)
		if err := s.removeClaim(ctx, claim); err != nil {
			return check, err
		}
	}

	// Only the address is known to lead here. A CNAME record also says which function the host's owner means.
	d := s.cfg.Gossip.View().Desired
	claims := slices.Clone(d.Domains.Claims(host))
	isMeant := func(c *perigee.Domain) bool { return !c.Lost && c.Function == check.selected }
	if i := slices.IndexFunc(claims, isMeant); i > 0 {
		claims[0], claims[i] = claims[i], claims[0]
	}

	hasWinner := false
	for _, claim := range claims {
		next := *claim
		if !claim.Lost && !hasWinner {
			next.DomainProgress = progressAfterCheck(d, claim, check, time.Now())
			hasWinner = next.Verified != 0
		}
		next.Unchecked = check.isOwnFault

		// The cluster's own resolver may be the one that fails, which must not cost a customer a working domain.
		deadline := next.Deadline()
		mayExpire := !deadline.IsZero() && !(next.IsOwner() && check.hasFailed)

		var err error
		if mayExpire && time.Now().After(deadline) {
			err = s.removeClaim(ctx, claim)
		} else {
			err = s.publishProgress(ctx, claim, next.DomainProgress)
		}
		if err != nil {
			return check, err
		}
	}
	return check, nil
}

// displacedClaims returns the verified claims that must give way to the one that a host's CNAME records select. The winner
// comes last, so that none of the others takes its place for a moment.
func displacedClaims(d *perigee.Desired, host string, check dnsCheck) (displaced []*perigee.Domain) {
	heir := d.Domains.Find(check.selected, host)
	if heir == nil || !heir.Lost || !check.leadsHere || whyNotAdmitted(d, heir) != "" {
		return nil
	}

	claims := d.Domains.Claims(host)
	winner := *claims[0]
	winner.Selected = check.selected
	if !winner.YieldsTo(heir.Function, heir.ByOperator) {
		return nil
	}

	for _, claim := range slices.Backward(claims) {
		if claim != heir && claim.Verified != 0 {
			displaced = append(displaced, claim)
		}
	}
	return displaced
}

// progressAfterCheck returns the progress of a claim that no other one has beaten.
func progressAfterCheck(d *perigee.Desired, claim *perigee.Domain, check dnsCheck, now time.Time) perigee.DomainProgress {
	p := claim.DomainProgress
	hasCertificate := claim.Certificate != nil && now.Before(claim.Certificate.Expires)
	isWorking := hasCertificate || (p.State == perigee.DomainActive && claim.Certificate == nil)
	if check.hasFailed && claim.IsOwner() && (isWorking || check.isOwnFault) {
		return p // nothing says that it has moved, so it is also still renewed
	}

	p.Selected = ""
	if check.selected != claim.Function {
		p.Selected = check.selected
	}
	if p.Selected != "" && !claim.IsOwner() && !claim.ByOperator {
		check = dnsCheck{found: []string{"CNAME " + record.OneLine(check.alias)}}
	}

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
	if !claim.IsOwner() {
		if reason := whyNotAdmitted(d, claim); reason != "" {
			p.State, p.Reason = perigee.DomainFailing, reason
			return p
		}
		p.Verified = now.UnixMicro()
		p.Limit = d.Functions[claim.Function].Live.Manifest.MaxDomains
		p.Suspended = 0
	} else if p.State != perigee.DomainWaiting {
		return p
	}

	p.State, p.Reason = perigee.DomainOrdering, ""
	if hasCertificate {
		p.State = perigee.DomainActive
	}
	return p
}

// whyNotAdmitted repeats the checks of the node that took a claim, which may have had a stale View.
func whyNotAdmitted(d *perigee.Desired, claim *perigee.Domain) string {
	m := &d.Functions[claim.Function].Live.Manifest
	_, isPublic := m.DomainRoute()
	_, isReserved := domains.Reserved(d, claim.Host)
	parsed, _ := domains.Parse(claim.Host)

	switch {
	case parsed != claim.Host || d.HasRoute(claim.Host) || (isReserved && !claim.ByOperator):
		return "This name cannot be used on this service."
	case !isPublic:
		return "The site is not public."
	case claim.ByFunction && d.Domains.Counts()[claim.Function].Verified >= m.MaxDomains:
		return limitReason
	}
	return ""
}

func (s *domainIssuer) checkDNS(ctx context.Context, host string) dnsCheck {
	answer, err := s.lookUpInTime(ctx, host)
	if err != nil {
		return dnsCheck{hasFailed: true, isOwnFault: s.cannotResolve(ctx)}
	}

	view := s.cfg.Gossip.View()
	gateways := ingress.DomainAddrs(view, func(*perigee.Peer) bool { return true })
	others := slices.DeleteFunc(slices.Clone(answer.Addrs), func(a netip.Addr) bool { return slices.Contains(gateways, a) })
	check := dnsCheck{leadsHere: len(answer.Addrs) > 0}
	if len(others) > 0 {
		check.leadsHere, check.isProxied = s.probe(ctx, host, others)
	}
	if aliases := answer.Aliases(); len(aliases) > 0 {
		check.alias, check.selected = aliases[0], selectedFunction(view.Desired, aliases)
	}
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

// selectedFunction returns the first function whose default host is among the aliases, or "".
func selectedFunction(d *perigee.Desired, aliases []string) string {
	for _, alias := range aliases {
		function, domain, _ := strings.Cut(alias, ".")
		if domain == d.Domain && d.Functions[function] != nil {
			return function
		}
	}
	return ""
}

func (s *domainIssuer) lookUpInTime(ctx context.Context, host string) (freshdns.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout)
	defer cancel()
	return s.lookUpHost(ctx, host)
}

// cannotResolve reports whether lookups also fail for a name that no customer controls. The name need not exist.
func (s *domainIssuer) cannotResolve(ctx context.Context) bool {
	domain := s.cfg.Gossip.View().Desired.Domain
	if domain == "" {
		return false
	}
	_, err := s.lookUpInTime(ctx, domain)
	return err != nil
}

// probe reports whether requests for a host reach this cluster at the addresses, which are a proxy's or further ones of a
// gateway. It asks for a challenge of its own making, as the CA would.
func (s *domainIssuer) probe(ctx context.Context, host string, addrs []netip.Addr) (leadsHere, hasPort80 bool) {
	challenge := acme.Challenge{Type: acme.TypeHTTP, Host: host, Token: rand.Text(), KeyProof: rand.Text()}
	s.probes.Store(host, challenge)
	defer s.probes.Delete(host)

	// It follows no redirect, but tries HTTPS, to which a CDN may send visitors.
	url := host + "/.well-known/acme-challenge/" + challenge.Token
	proof, hasPort80 := s.fetchProof(ctx, "http://"+url, addrs)
	if proof != challenge.KeyProof {
		proof, _ = s.fetchProof(ctx, "https://"+url, addrs)
	}
	return proof == challenge.KeyProof, hasPort80
}

// fetchProof returns the start of a response's body. It connects only to those of addrs that the guard allows.
func (s *domainIssuer) fetchProof(ctx context.Context, url string, addrs []netip.Addr) (proof string, hasResponded bool) {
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
		return "", false
	}
	r.Header.Set("User-Agent", "perigee-probe")
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return "", false
	}
	defer resp.Body.Close()

	body, _ := io.ReadAll(io.LimitReader(resp.Body, 256)) // a partial body does not match
	return string(body), true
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

func (s *domainIssuer) removeClaim(ctx context.Context, claim *perigee.Domain) error {
	return s.submit(ctx, &record.Domain{Function: claim.Function, Host: claim.Host, Removed: true, Chain: s.cfg.Identity.Chain()})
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
		Chain:        s.cfg.Identity.Chain(),
	})
}

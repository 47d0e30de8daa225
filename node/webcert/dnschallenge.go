package webcert

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/cluster/ingress"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/control"
)

// This file orders the domain's wildcard certificate through the built-in name servers. The issuer puts the challenge
// in its node status, so a name server that restarts during the order learns it again.

const (
	nameServerTimeout      = time.Minute // for a challenge to reach all name servers
	nameServerPollInterval = 250 * time.Millisecond
)

// usesWildcard reports whether the functions directly below the domain share a wildcard certificate.
func usesWildcard(client *acme.Client, view *perigee.View) bool {
	requested, waitingFor := ingress.WildcardRequested(view)
	return client.Config().DNS != nil || requested && len(waitingFor) == 0
}

// placeOrder orders a certificate with the challenge type that the name and the settings call for.
func (s *Issuer) placeOrder(ctx context.Context, account *acme.Account, name string, replaces *x509.Certificate) (*acme.Certificate, error) {
	client := s.acmeClient.Load()
	domain, wildcard := strings.CutPrefix(name, "*.")
	if requested, _ := ingress.WildcardRequested(s.gossip.View()); !wildcard || !requested {
		return client.Order(ctx, account, name, replaces)
	}
	// There is only one wildcard name, so no other order shares the map.
	defer s.gossip.SetRow(func(r *perigee.Row) { r.Challenges = nil })
	return client.OrderWithTXT(ctx, account, name, replaces, func(ctx context.Context, value string) error {
		s.gossip.SetRow(func(r *perigee.Row) { r.Challenges = map[string]string{domain: value} })
		return s.awaitNameServers(ctx, domain, value)
	})
}

// awaitNameServers waits until every running name server has a challenge, because the CA may ask any of them.
func (s *Issuer) awaitNameServers(ctx context.Context, domain, value string) error {
	ctx, cancel := context.WithTimeout(ctx, nameServerTimeout)
	defer cancel()
	for {
		err := errors.New("none is running: start a node that has dns in its node.toml")
		for _, p := range ingress.NameServers(s.gossip.View(), domain) {
			if control.Askable(p) != nil {
				continue
			}
			if err = s.checkNameServer(ctx, p.ID, domain, value); err != nil {
				err = fmt.Errorf("%s: %w", p.ID, err)
				break
			}
		}
		if err == nil {
			return nil
		}
		if backoff.Sleep(ctx, nameServerPollInterval); ctx.Err() != nil {
			return fmt.Errorf("send the DNS challenge to the name servers of %s: %w", domain, err)
		}
	}
}

// checkNameServer returns nil if a name server answers with a challenge's value.
func (s *Issuer) checkNameServer(ctx context.Context, id perigee.NodeID, domain, value string) error {
	var values []string
	if id == s.self() {
		values = ingress.Challenges(s.gossip.View(), domain)
	} else {
		ctx, cancel := context.WithTimeout(ctx, control.AskTime)
		defer cancel()
		b, err := s.fetchFromPeer(ctx, id, "/web/dns-challenges?domain="+url.QueryEscape(domain))
		if err != nil {
			return err
		}
		if err := json.Unmarshal(b, &values); err != nil {
			return err
		}
	}
	if !slices.Contains(values, value) {
		return errors.New("the challenge has not arrived")
	}
	return nil
}

// serveDNSChallenges handles GET /web/dns-challenges?domain=D with the TXT values that this node's name server has.
func (s *Issuer) serveDNSChallenges(w http.ResponseWriter, r *http.Request) {
	control.WriteJSON(w, http.StatusOK, ingress.Challenges(s.gossip.View(), r.URL.Query().Get("domain")))
}

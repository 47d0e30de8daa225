package certs

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// This file orders wildcard certificates through the built-in name servers. The issuer puts the challenge
// in its node status, so a name server that restarts during the order learns it again.

const (
	nameServerTimeout      = time.Minute // for a challenge to reach all name servers
	nameServerPollInterval = 250 * time.Millisecond
)

// orderWithBuiltinDNS orders a wildcard certificate, and has the cluster's name servers answer its challenge.
func (s *Issuer) orderWithBuiltinDNS(ctx context.Context, account *acme.Account, name string, replaces *x509.Certificate) (*acme.Certificate, error) {
	domain := strings.TrimPrefix(name, "*.")
	defer s.setChallenge(domain, "")

	return s.acmeClient.Load().OrderWithTXT(ctx, account, name, replaces, func(ctx context.Context, value string) error {
		s.setChallenge(domain, value)
		return s.awaitNameServers(ctx, domain, value)
	})
}

// setChallenge puts a challenge in this node's status. An empty value removes it.
func (s *Issuer) setChallenge(domain, value string) {
	s.cfg.Gossip.SetRow(func(r *perigee.Row) {
		challenges := map[string]string{} // Views share the previous map
		maps.Copy(challenges, r.Challenges)
		challenges[domain] = value
		if value == "" {
			delete(challenges, domain)
		}
		r.Challenges = challenges
	})
}

// awaitNameServers waits until every running name server has a challenge, because the CA may ask any of them.
func (s *Issuer) awaitNameServers(ctx context.Context, domain, value string) error {
	ctx, cancel := context.WithTimeout(ctx, nameServerTimeout)
	defer cancel()
	for {
		err := errors.New("none is running: start a node that has dns in its node.toml")
		view := s.cfg.Gossip.View()
		servers := ingress.NameServers(view, domain)
		if len(servers) == 0 { // the wildcard is an alias for a name in the cluster's domain
			servers = ingress.NameServers(view, view.Desired.Domain)
		}
		for _, p := range servers {
			if peercall.Askable(p) != nil {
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
		backoff.Sleep(ctx, nameServerPollInterval)
		if ctx.Err() != nil {
			return fmt.Errorf("send the DNS challenge to the name servers of %s: %w", domain, err)
		}
	}
}

// checkNameServer returns nil if a name server answers with a challenge's value.
func (s *Issuer) checkNameServer(ctx context.Context, id perigee.NodeID, domain, value string) error {
	values, err := dnsChallengesMethod.Call(ctx, s.caller(), id, domain, s.localDNSChallenges)
	if err != nil {
		return err
	}
	if !slices.Contains(values, value) {
		return errors.New("the challenge has not arrived")
	}
	return nil
}

// localDNSChallenges returns the TXT values that this node's name server has for a domain.
func (s *Issuer) localDNSChallenges(_ context.Context, _ perigee.NodeClaims, domain string) ([]string, error) {
	return ingress.Challenges(s.cfg.Gossip.View(), domain), nil
}

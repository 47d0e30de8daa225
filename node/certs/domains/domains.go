// Package domains adds, describes and removes the domains of a function's customers, for users and for the function
// itself. Package gossip decides which claims take effect and which one wins, and package certs checks their DNS records
// and orders their certificates. This package makes the checks that depend on other functions, and so cannot be part of
// merging records. No goroutine outlives a call.
package domains

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

// Config holds the dependencies of a Service.
type Config struct {
	Identity *identity.Node
	Epoch    uint32 // the cluster's current epoch
	Gossip   *gossip.Gossip

	// CheckDNS has the responsible issuer check a host now. It returns once the result is in this node's View.
	CheckDNS func(ctx context.Context, host string) error
}

// Service manages domains. It is safe for concurrent use.
type Service struct {
	cfg    Config
	adding sync.Map // a *sync.Mutex by function, which keeps concurrent calls within its limit
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

// Error is a refusal that an app may show to its customer. It never names another function.
type Error struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// The values of Error.Code.
const (
	CodeInvalid     = "invalid"
	CodeForbidden   = "forbidden"
	CodeNotFound    = "not_found"
	CodeTaken       = "taken"
	CodeLimit       = "limit"
	CodeUnavailable = "unavailable"
)

func errorf(code, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Message }

// HTTPStatus returns the status of a response that reports the error.
func (e *Error) HTTPStatus() int {
	switch e.Code {
	case CodeInvalid:
		return http.StatusBadRequest
	case CodeForbidden:
		return http.StatusForbidden
	case CodeNotFound:
		return http.StatusNotFound
	case CodeTaken:
		return http.StatusConflict
	case CodeLimit:
		return http.StatusTooManyRequests
	}
	return http.StatusServiceUnavailable
}

// Add claims a host on behalf of a function. Adding one of its domains again changes nothing.
func (s *Service) Add(ctx context.Context, function, text string) (admin.Domain, error) {
	host, err := parseHost(text)
	if err != nil {
		return admin.Domain{}, err
	}

	s.recheckIfTaken(ctx, function, host)

	lock, _ := s.adding.LoadOrStore(function, new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	defer lock.(*sync.Mutex).Unlock()

	v := s.cfg.Gossip.View()
	if err := checkClaim(v, function, host, false); err != nil {
		return admin.Domain{}, err
	}
	if v.Desired.Domains.Find(function, host) != nil {
		return s.Get(function, host)
	}

	// Without a limit, gossip refuses the record and names the manifest key.
	fn := v.Desired.Functions[function]
	if limit := fn.Live.Manifest.MaxDomains; limit > 0 && v.Desired.Domains.Counts()[function].Total >= limit {
		return admin.Domain{}, errorf(CodeLimit, "function %s has reached its limit of %d domains: remove some, or raise max_domains in its perigee.toml", function, limit)
	}

	if err := s.submitForFunction(ctx, &record.Domain{Function: function, Host: host, Deployment: fn.Head}); err != nil {
		return admin.Domain{}, err
	}
	return s.Get(function, host)
}

// Remove withdraws a claim on behalf of a function.
func (s *Service) Remove(ctx context.Context, function, text string) error {
	d := s.cfg.Gossip.View().Desired
	claim, err := find(d, function, text)
	if err != nil {
		return err
	}
	if _, reserved := Reserved(d, claim.Host); reserved && claim.ByOperator {
		return errorf(CodeForbidden, "only an operator can remove %s", claim.Host)
	}
	return s.submitForFunction(ctx, &record.Domain{Function: function, Host: claim.Host, Removed: true, Deployment: d.Functions[function].Head})
}

// Check is like Get, but has the domain's DNS records checked first.
func (s *Service) Check(ctx context.Context, function, text string) (admin.Domain, error) {
	claim, err := find(s.cfg.Gossip.View().Desired, function, text)
	if err != nil {
		return admin.Domain{}, err
	}

	// The cause can name private addresses, and `perigee status` reports it anyway.
	if s.cfg.CheckDNS(ctx, claim.Host) != nil {
		return admin.Domain{}, errorf(CodeUnavailable, "%s cannot be checked now, because no issuer node responds: try again later", claim.Host)
	}
	return s.Get(function, claim.Host)
}

func parseHost(text string) (string, error) {
	host, err := Parse(text)
	if err != nil {
		return "", errorf(CodeInvalid, "%v", err)
	}
	return host, nil
}

func find(d *perigee.Desired, function, text string) (*perigee.Domain, error) {
	host, err := parseHost(text)
	if err != nil {
		return nil, err
	}

	claim := d.Domains.Find(function, host)
	if claim == nil {
		return nil, errorf(CodeNotFound, "%s is not a domain of %s", host, function)
	}
	return claim, nil
}

// recheckIfTaken has a host checked if another function owns it, because its CNAME record may name this one by now.
func (s *Service) recheckIfTaken(ctx context.Context, function, host string) {
	owner := s.cfg.Gossip.View().Desired.Domains.Owner(host)
	if owner != nil && owner.Function != function && owner.Selected != function {
		_ = s.cfg.CheckDNS(ctx, host) // without a result, the host stays taken
	}
}

// checkClaim returns the reason why a function cannot get a host now, or nil.
func checkClaim(v *perigee.View, function, host string, byOperator bool) error {
	d := v.Desired
	fn := d.Functions[function]
	if fn == nil {
		return errorf(CodeNotFound, "no such function: %.80s: `perigee ls` lists all functions", function)
	}
	if _, ok := fn.Live.Manifest.DomainRoute(); !ok {
		return errorf(CodeForbidden, "%s cannot have domains, because it is private, is a preview or only redirects", function)
	}

	owner := d.Domains.Owner(host)
	registered, reserved := Reserved(d, host)
	switch {
	case reserved && !byOperator:
		return errorf(CodeForbidden, "%s belongs to %s, which this service uses itself: only an operator can add it", host, registered)
	case d.HasRoute(host):
		return errorf(CodeTaken, "%s is already served by a route", host)
	case owner != nil && owner.Function != function && !owner.YieldsTo(function, byOperator):
		return errorf(CodeTaken, "%s is already in use", host)
	}
	return nil
}

func (s *Service) submitForFunction(ctx context.Context, change *record.Domain) error {
	self := s.cfg.Identity
	change.Chain = self.Chain()
	_, raw, err := record.Sign(self.Key(), self.Cluster(), s.cfg.Epoch, s.cfg.Gossip.Now(), nil, change)
	if err == nil {
		_, err = s.cfg.Gossip.Submit(context.WithoutCancel(ctx), raw)
	}
	if err == nil {
		return nil
	}

	refusal, ok := errors.AsType[*gossip.RefusedError](err)
	switch {
	case !ok:
		return errorf(CodeUnavailable, "%v", err)
	case refusal.Rule == gossip.RuleRight || refusal.Rule == gossip.RuleScope:
		return errorf(CodeForbidden, "%s", refusal.Text)
	}
	return errorf(CodeUnavailable, "%s", refusal.Text)
}

// Submit stores the claims and removals that a user has signed. A record that is refused does not affect the others.
// inScope returns an error for a function whose domains the caller may not see.
func (s *Service) Submit(ctx context.Context, inScope func(function string) error, records [][]byte) ([]admin.DomainChange, error) {
	authors := make([]perigee.KeyID, len(records))
	changes := make([]*record.Domain, len(records))
	for i, raw := range records {
		author, change, err := decodeChange(raw)
		if err != nil {
			return nil, err
		}
		if err := inScope(change.Function); err != nil {
			return nil, err
		}
		authors[i], changes[i] = author, change
	}

	var checks sync.WaitGroup
	for _, change := range changes {
		if !change.Removed {
			checks.Go(func() { s.recheckIfTaken(ctx, change.Function, change.Host) })
		}
	}
	checks.Wait()

	v := s.cfg.Gossip.View()
	errs := make([]error, len(records))
	var batch [][]byte
	var indexes []int
	for i, raw := range records {
		isNeeded, err := s.checkChange(v, authors[i], changes[i])
		errs[i] = err
		if isNeeded && err == nil {
			batch = append(batch, raw)
			indexes = append(indexes, i)
		}
	}

	// Gossip stores all of a batch or nothing, so find out which records it refuses.
	if len(batch) > 0 {
		if _, err := s.cfg.Gossip.Submit(ctx, batch...); err != nil {
			for _, i := range indexes {
				_, errs[i] = s.cfg.Gossip.Submit(ctx, records[i])
			}
		}
	}

	results := make([]admin.DomainChange, len(records))
	for i, change := range changes {
		results[i].Host = change.Host
		if errs[i] == nil && !change.Removed {
			var d admin.Domain
			if d, errs[i] = s.Get(change.Function, change.Host); errs[i] == nil {
				results[i].Domain = &d
			}
		}
		if errs[i] != nil {
			results[i].Error = errs[i].Error()
		}
	}
	return results, nil
}

func decodeChange(raw []byte) (author perigee.KeyID, change *record.Domain, err error) {
	rec, err := record.Decode(raw)
	if err != nil {
		return "", nil, err
	}
	payload, err := rec.Open()
	if err != nil {
		return "", nil, err
	}

	change, ok := payload.(*record.Domain)
	if !ok || len(change.Chain) > 0 {
		return "", nil, fmt.Errorf("expected a user's domain record, got a %s record", rec.Kind)
	}
	return rec.Key, change, nil
}

// checkChange checks a user's claim or removal, and reports whether it would change anything.
func (s *Service) checkChange(v *perigee.View, author perigee.KeyID, change *record.Domain) (isNeeded bool, err error) {
	if change.Removed {
		_, err := find(v.Desired, change.Function, change.Host)
		return true, err
	}

	host, err := parseHost(change.Host)
	if err != nil {
		return false, err
	}
	if host != change.Host {
		return false, errorf(CodeInvalid, "write %s as %s", change.Host, host)
	}

	// An operator's claim replaces the function's own, because the function's limits do not bind it.
	user, _ := s.cfg.Gossip.Person(author)
	byOperator := user.Role == record.TokenOperator && !change.Restored
	existing := v.Desired.Domains.Find(change.Function, host)
	isNeeded = existing == nil || (byOperator && !existing.ByOperator)
	return isNeeded, checkClaim(v, change.Function, host, byOperator)
}

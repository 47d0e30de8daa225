package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// passwordDigests holds, in memory, the digests with which this node's gateway checks passwords (see manifest.PasswordDigest). A
// gateway that may not read a secret asks the nodes that may, once for each version:
//
//	POST /passwords/{function}/{name}/{version} -> the digest
type passwordDigests struct {
	loads    singleflight.Group
	warnings rate.Sometimes

	mu    sync.Mutex // guards known
	known map[secretVersionID][]byte
}

func newPasswordDigests() *passwordDigests {
	return &passwordDigests{warnings: rate.Sometimes{Interval: 10 * time.Second}, known: map[secretVersionID][]byte{}}
}

// PasswordDigest implements edgeproxy.Config.PasswordDigest. It logs the cause of a failure, which clients must not see.
func (s *Secrets) PasswordDigest(ctx context.Context, owner string, e *perigee.Secret) ([]byte, error) {
	p, id := s.passwords, secretVersionID{owner, e.Name, e.Version}
	p.mu.Lock()
	digest := p.known[id]
	p.mu.Unlock()
	if digest != nil {
		return digest, nil
	}

	// Other requests share the result, so the first client's departure must not end the load.
	load := p.loads.DoChan(fmt.Sprint(id), func() (any, error) { return s.loadAndKeepDigest(context.WithoutCancel(ctx), owner, e) })
	select {
	case result := <-load:
		return result.Val.([]byte), result.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *Secrets) loadAndKeepDigest(ctx context.Context, owner string, e *perigee.Secret) ([]byte, error) {
	p := s.passwords
	digest, err := s.loadDigest(ctx, owner, e)
	if err != nil {
		p.warnings.Do(func() {
			s.log.Warn("cannot check a function's password", "function", owner, "secret", e.Name, "err", err)
		})
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.known[secretVersionID{owner, e.Name, e.Version}] = digest
	return digest, nil
}

func (s *Secrets) loadDigest(ctx context.Context, owner string, e *perigee.Secret) ([]byte, error) {
	d := s.gossip.View().Desired
	if _, ok := mayRunAny(d.SecretUsers(owner), s.self.Claims(), d.Regions); ok {
		return s.computeDigest(ctx, owner, e)
	}
	return s.fetchDigest(ctx, owner, e)
}

func (s *Secrets) computeDigest(ctx context.Context, owner string, e *perigee.Secret) ([]byte, error) {
	value, err := s.decrypt(ctx, owner, e)
	if err != nil {
		return nil, err
	}
	if value == "" {
		return nil, fmt.Errorf("the password is empty: set it with `perigee secret set %s %s`", owner, e.Name)
	}
	return manifest.PasswordDigest(e, value), nil
}

// fetchDigest asks all nodes that may read the secret at once, so that a failed one does not delay a login.
func (s *Secrets) fetchDigest(ctx context.Context, owner string, e *perigee.Secret) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, secretPropagationTimeout+secretKeyFetchTimeout)
	defer cancel()

	v := s.gossip.View()
	users := v.Desired.SecretUsers(owner)
	peers := slices.DeleteFunc(v.Observed.ByID(), func(p *perigee.Peer) bool {
		_, mayRead := mayRunAny(users, p.NodeClaims, v.Desired.Regions)
		return !mayRead || peercall.Askable(p) != nil
	})

	path := fmt.Sprintf("/passwords/%s/%s/%d", owner, e.Name, e.Version)
	ask := func(ctx context.Context, p *perigee.Peer) ([]byte, error) {
		return peercall.Post(ctx, s.controlTransport(p.ID), path, nil)
	}

	errs := []error{errors.New("no node that may run the function provided the password's digest")}
	for a := range peercall.Gather(ctx, peers, len(peers), ask) {
		switch {
		case a.Err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", a.From.ID, a.Err))
		case len(a.Reply) != manifest.PasswordDigestSize:
			errs = append(errs, fmt.Errorf("%s: invalid digest of %d bytes", a.From.ID, len(a.Reply)))
		default:
			return a.Reply, nil
		}
	}
	return nil, errors.Join(errs...)
}

// ServePasswordDigest sends the digest of a password to a node that may be a gateway for its function.
func (s *Secrets) ServePasswordDigest(w http.ResponseWriter, r *http.Request) {
	peer, ok := peercall.PeerOf(r)
	if !ok {
		http.Error(w, "only cluster nodes may check passwords", http.StatusForbidden)
		return
	}
	version, _ := strconv.ParseUint(r.PathValue("version"), 10, 64) // no secret has the version 0
	id := secretVersionID{r.PathValue("function"), r.PathValue("name"), version}

	// A new password may reach the gateway first.
	var secret *perigee.Secret
	peercall.Await(r.Context(), s.gossip, secretPropagationTimeout, func() bool {
		secret = passwordForGateway(s.gossip.View().Desired, id, peer)
		return secret != nil
	})
	if secret == nil {
		http.Error(w, "the secret is not the current password of a function whose residency includes the node", http.StatusForbidden)
		return
	}

	digest, err := s.computeDigest(r.Context(), id.function, secret)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_, _ = w.Write(digest) // the gateway may have its answer already
}

// passwordForGateway returns a secret if a node may have its digest, or else nil. That requires a function which uses it as its
// password, and whose clients can send it through the node anyway.
func passwordForGateway(d *perigee.Desired, id secretVersionID, node perigee.NodeClaims) *perigee.Secret {
	secret := d.Secrets[id.function][id.name]
	if secret == nil || secret.Version != id.version || d.Revoked[node.ID] {
		return nil
	}

	usesIt := func(rev *perigee.Revision) bool { return rev.Manifest.PasswordSecret == id.name }
	for _, fn := range d.SecretUsers(id.function) {
		_, inResidency := placement.WithinResidency(fn.Policy().Residency, node, d.Regions)
		if inResidency && (usesIt(fn.Live) || slices.ContainsFunc(fn.Kept, usesIt)) {
			return secret
		}
	}
	return nil
}

// dropUnneeded drops the digests that this node would no longer be given.
func (p *passwordDigests) dropUnneeded(d *perigee.Desired, self perigee.NodeClaims) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.known, func(id secretVersionID, _ []byte) bool { return passwordForGateway(d, id, self) == nil })
}

package edgeproxy

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// A password belongs to a function, but a browser keeps its credentials for a host. This file handles a function's
// neighbors, which are the other functions with a route on the request's host.

const (
	// maxNeighborSessions keeps the cookies of a login within the 4 KiB that proxies commonly allow for response headers.
	maxNeighborSessions = 20

	// neighborDigestTimeout is how long a request waits for the digests of all neighbors together.
	neighborDigestTimeout = 2 * time.Second
)

// logInToNeighbors starts a session with each neighbor that has the same password as the request's function.
func (v *requestState) logInToNeighbors(password string, client netip.Addr) {
	sessions := 0
	for _, login := range v.neighborLogins() {
		// Whoever can set this function's password could use it to guess a neighbor's. Each pair has its own limit, so that
		// correct logins on a host with many passwords lock nobody out.
		isShared := login.accepts(password)
		mayLearn := v.proxy.guesses.allow(v.fn.Name+" "+login.function, client, password, isShared, time.Now())
		if !mayLearn || !isShared {
			continue
		}

		if !login.hasSession(v.clientRequest) {
			v.startSession(login)
		}
		sessions++
		if sessions == maxNeighborSessions {
			return
		}
	}
}

// hideHostLogins removes the credentials of the host's protected functions from a request that needs no login. On a host
// without such functions the cookies stay, because its function may be a proxy for a protected site.
func (v *requestState) hideHostLogins(client netip.Addr) {
	hasPassword := v.hasNeighborPassword(client)
	if hasPassword || (mayHaveLoginCookie(v.clientRequest) && len(v.protectedOnHost()) > 0) {
		v.clientRequest = withoutLogin(v.clientRequest, hasPassword)
	}
}

// hasNeighborPassword reports whether the Authorization header repeats the login to a neighbor.
func (v *requestState) hasNeighborPassword(client netip.Addr) bool {
	r := v.clientRequest
	_, guess, hasGuess := r.BasicAuth()
	if !hasGuess {
		return false
	}

	// A browser also repeats the password without a session: in a form that another site posts, or after the secret was set
	// again. Other clients without a session mean the header for this function.
	isBrowser := hasBrowserHeaders(r) && !v.meta.comesFromCluster(perigee.CallerFrom(r.Context()))
	if !isBrowser && !mayHaveLoginCookie(r) {
		return false
	}

	return slices.ContainsFunc(v.neighborLogins(), func(login functionLogin) bool {
		isCorrect := login.accepts(guess)
		if login.hasSession(r) {
			return isCorrect
		}

		// Anyone could test guesses by watching whether the header arrives. This limit is apart from the neighbor's own, so
		// that the users of an app's Basic login lock nobody out.
		mayLearn := isBrowser && v.proxy.guesses.allow("* "+login.owner, client, guess, isCorrect, time.Now())
		return mayLearn && isCorrect
	})
}

// neighborLogins omits the neighbors whose passwords cannot be checked now, so that their failure does not spread.
func (v *requestState) neighborLogins() (logins []functionLogin) {
	neighbors := slices.DeleteFunc(v.protectedOnHost(), func(m *perigee.Manifest) bool { return m.Name == v.fn.Name })
	if len(neighbors) == 0 || v.proxy.cfg.PasswordDigest == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(v.clientRequest.Context(), neighborDigestTimeout)
	defer cancel()
	for _, m := range neighbors {
		owner, secret := v.view.Desired.SecretFor(m, m.PasswordSecret)
		if secret == nil {
			continue
		}
		if digest, err := v.proxy.cfg.PasswordDigest(ctx, owner, secret); err == nil {
			logins = append(logins, functionLogin{function: m.Name, owner: owner, secret: secret, digest: digest})
		}
	}
	return logins
}

// protectedOnHost returns the protecting manifests of the host's functions, in the same order on every gateway.
func (v *requestState) protectedOnHost() (manifests []*perigee.Manifest) {
	for fn := range v.view.Desired.At(v.host) {
		serving, rollout := v.proxy.servingFunction(v.view, fn)
		if m := protectingManifest(v.view, serving, rollout); m != nil {
			manifests = append(manifests, m)
		}
	}

	slices.SortFunc(manifests, func(a, b *perigee.Manifest) int { return cmp.Compare(a.Name, b.Name) })
	return slices.CompactFunc(manifests, func(a, b *perigee.Manifest) bool { return a.Name == b.Name })
}

package edgeproxy

import (
	"context"
	"crypto/hmac"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/signedurl"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// The gateway checks password_secret before the first routing step, so no step has to know about it. The node that runs the
// request checks again that this has happened, because the gateway's View may be older.

// checkPassword reports whether the request may go on to the routing steps. Otherwise it has responded.
// See serveClient for why it is not inlined.
//
//go:noinline
func (v *requestState) checkPassword(client netip.Addr) bool {
	m := protectingManifest(v.view, v.fn, v.rollout)
	if m == nil || v.meta.comesFromCluster(perigee.CallerFrom(v.clientRequest.Context())) || v.claimsSignature() {
		v.hideHostLogins(client)
		return true
	}

	pr := v.logIn(m, client)
	if pr != nil {
		v.writeError(pr)
	}
	return pr == nil
}

// protectingManifest returns the manifest whose password the function's clients need, or nil. A new password applies at once,
// and a removed one for as long as its revision serves on any node.
func protectingManifest(view *perigee.View, serving *perigee.Function, rollout *placement.Rollout) *perigee.Manifest {
	if newest := view.Desired.Functions[serving.Name]; newest != nil && newest.Live.Manifest.PasswordSecret != "" {
		return &newest.Live.Manifest
	}
	if m := &serving.Live.Manifest; m.PasswordSecret != "" {
		return m
	}

	if rollout != nil {
		for _, p := range view.Observed.Nodes {
			if fn := rollout.On(serving, p); fn != nil && fn.Live.Manifest.PasswordSecret != "" {
				return &fn.Live.Manifest
			}
		}
	}
	return nil
}

// comesFromCluster reports whether the sender is a function, a trigger, or a user whose key covers the function. A client
// cannot influence any of these.
func (meta *requestMeta) comesFromCluster(caller string) bool {
	return caller != "" || meta.triggerKind != "" || meta.authorized
}

// claimsSignature reports whether the request is a webhook or has a signed URL. Its node verifies the signature, and answers
// without the function's code and files whether or not it is valid.
func (v *requestState) claimsSignature() bool {
	if !v.isSignedURL() {
		return v.isWebhook()
	}

	// The node does not get the steering parameters, so a claim inside one of them would reach the code.
	_, query := extractSteering(nil, v.clientRequest.URL.RawQuery)
	return signedurl.Matches(v.fn, originFormURL(v.clientRequest.URL, query))
}

// logIn checks the client's credentials against the password of m, and removes them from the request.
func (v *requestState) logIn(m *perigee.Manifest, client netip.Addr) *errorResponse {
	p, r := v.proxy, v.clientRequest
	owner, secret := v.view.Desired.SecretFor(m, m.PasswordSecret)
	if secret == nil || p.cfg.PasswordDigest == nil {
		return passwordUnavailableError(m.Name, "`perigee status` names the secret that has no value.")
	}

	_, guess, hasGuess := r.BasicAuth()
	if !hasGuess && len(r.CookiesNamed(loginCookiePrefix+m.Name)) == 0 {
		return v.askForPassword(client)
	}

	// A client that leaves must not count as a failure of the gateway.
	digest, err := p.cfg.PasswordDigest(context.WithoutCancel(r.Context()), owner, secret)
	if err != nil {
		return passwordUnavailableError(m.Name, "Try again. The gateway's log has the cause.")
	}
	login := functionLogin{function: m.Name, owner: owner, secret: secret, digest: digest}
	hasPassword := hasGuess && login.accepts(guess)

	// With a session, any other Authorization header is meant for the function.
	if !login.hasSession(r) {
		if hasGuess && !p.guesses.allow(owner, client, guess, hasPassword, time.Now()) {
			return tooManyGuessesError()
		}
		if !hasPassword {
			return v.askForPassword(client)
		}
		v.startSession(login)
	}

	// Browsers repeat the password during a session, so a reload also covers a function that was deployed after the login.
	if hasPassword {
		v.logInToNeighbors(guess, client)
	}

	v.clientRequest = withoutLogin(r, hasPassword || v.hasNeighborPassword(client))
	v.meta.loggedIn, v.response.isPrivate = true, true
	return nil
}

// functionLogin checks credentials against the password of one function.
type functionLogin struct {
	function string
	owner    string // the owner of the secret, which previews may share
	secret   *perigee.Secret
	digest   []byte
}

func (l functionLogin) accepts(guess string) bool {
	return hmac.Equal(manifest.PasswordDigest(l.secret, guess), l.digest)
}

func (l functionLogin) hasSession(r *http.Request) bool {
	session := []byte(manifest.PasswordCookie(l.digest, l.function))
	return slices.ContainsFunc(r.CookiesNamed(loginCookiePrefix+l.function), func(c *http.Cookie) bool {
		return hmac.Equal([]byte(c.Value), session)
	})
}

func (v *requestState) startSession(l functionLogin) {
	cookie := formatLoginCookie(l.function, manifest.PasswordCookie(l.digest, l.function), v.meta.scheme)
	v.response.loginCookies = append(v.response.loginCookies, cookie)
}

// askForPassword returns the challenge, or a redirect if the answer would cross the internet without encryption.
func (v *requestState) askForPassword(client netip.Addr) *errorResponse {
	pr := &errorResponse{
		status:     http.StatusUnauthorized,
		causeLabel: "password",
		message:    fmt.Sprintf("The function %q requires a password.", v.fn.Name),
		remedy:     "Send it with HTTP Basic authentication and any user name.",
	}

	// A local address may be a proxy that has terminated TLS, behind which the redirect would never end.
	isExposed := v.meta.scheme == "http" && v.targetFunction == nil && !isLocalAddr(client)
	if isExposed && v.proxy.certs != nil {
		pr.status, pr.location = http.StatusTemporaryRedirect, v.proxy.httpsURL(v.clientRequest, v.host)
		return pr
	}

	// The browser would prompt forever, because the script's header replaces the password.
	if hasTokenFromScript(v.clientRequest) {
		pr.remedy = "Open this URL in the browser to log in, because this request has its own Authorization header."
		return pr
	}
	pr.challenge = `Basic realm="` + v.fn.Name + `", charset="UTF-8"`
	return pr
}

func passwordUnavailableError(function, remedy string) *errorResponse {
	return &errorResponse{
		status:     http.StatusServiceUnavailable,
		causeLabel: "password-unavailable",
		retryAfter: time.Second,
		message:    fmt.Sprintf("The function %q requires a password, but this gateway cannot check it.", function),
		remedy:     remedy,
	}
}

func tooManyGuessesError() *errorResponse {
	return &errorResponse{
		status:     http.StatusTooManyRequests,
		causeLabel: "password-guesses",
		retryAfter: guessInterval,
		message:    "Too many wrong passwords from this client.",
		remedy:     "Wait for the time in Retry-After.",
	}
}

// mayInvoke is the second check. It gets the arguments of Local.Invoke, and so decides as Local will whether the request is
// answered without the function's code.
//
//go:noinline
func (p *Proxy) mayInvoke(view *perigee.View, meta *requestMeta, caller string, fn *perigee.Function, rev perigee.RevisionID, r *http.Request) bool {
	m := &fn.Live.Manifest
	for _, kept := range fn.Kept {
		if kept.ID == rev {
			m = &kept.Manifest
		}
	}

	newest := view.Desired.Functions[fn.Name]
	isProtected := m.PasswordSecret != "" || (newest != nil && newest.Live.Manifest.PasswordSecret != "")
	if !isProtected || meta.loggedIn || meta.comesFromCluster(caller) {
		return true
	}

	receiver, hasWebhooks := p.cfg.Local.(WebhookReceiver)
	return signedurl.Matches(fn, r.URL) || (hasWebhooks && receiver.IsWebhook(m, r))
}

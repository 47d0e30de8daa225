package edgeproxy

import (
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// loginCookiePrefix precedes the function's name in the cookie that a correct password earns. Without it, a page's scripts
// could not send an Authorization header of their own.
const loginCookiePrefix = "perigee-login-"

func formatLoginCookie(function, session, scheme string) string {
	c := http.Cookie{
		Name:     loginCookiePrefix + function,
		Value:    session,
		Path:     "/",
		Secure:   scheme == "https",
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode,
	}
	return c.String()
}

// mayHaveLoginCookie is a quick test that allocates nothing.
func mayHaveLoginCookie(r *http.Request) bool {
	return slices.ContainsFunc(r.Header["Cookie"], func(line string) bool { return strings.Contains(line, loginCookiePrefix) })
}

// hasBrowserHeaders also tests Origin, because some browsers send no Sec-Fetch-Site in a WebSocket handshake.
func hasBrowserHeaders(r *http.Request) bool {
	return r.Header.Get("Sec-Fetch-Site") != "" || r.Header.Get("Origin") != ""
}

// hasTokenFromScript reports whether a script in a browser has set an Authorization header with a scheme other than Basic.
func hasTokenFromScript(r *http.Request) bool {
	_, _, isBasic := r.BasicAuth()
	mode := r.Header.Get("Sec-Fetch-Mode")
	isFromScript := mode != "" && mode != "navigate"
	return isFromScript && !isBasic && r.Header.Get("Authorization") != ""
}

// withoutLogin returns a copy of r without the gateway's credentials. The function, the cache and the routing statistics then
// see the request that a public function would get.
func withoutLogin(r *http.Request, hasPassword bool) *http.Request {
	out := *r
	out.Header = maps.Clone(r.Header)
	if hasPassword {
		delete(out.Header, "Authorization")
	}

	isLogin := func(cookie string) bool { return strings.HasPrefix(strings.TrimSpace(cookie), loginCookiePrefix) }
	var lines []string
	for _, line := range r.Header["Cookie"] {
		if others := slices.DeleteFunc(strings.Split(line, ";"), isLogin); len(others) > 0 {
			lines = append(lines, strings.TrimSpace(strings.Join(others, ";")))
		}
	}
	setOrDelete(out.Header, "Cookie", lines)
	return &out
}

// cacheDirectivePattern matches one directive of Cache-Control, whose quoted argument may contain commas.
var cacheDirectivePattern = regexp.MustCompile(`(?:"[^"]*"|[^,\s])+`)

// markPrivate keeps a response out of the shared caches between the gateway and the client. The gateway's own cache is behind
// the password, and has already seen the function's headers.
func markPrivate(h http.Header) {
	directives := []string{"private"}
	for _, directive := range cacheDirectivePattern.FindAllString(strings.Join(h["Cache-Control"], ","), -1) {
		name, _, _ := strings.Cut(strings.ToLower(directive), "=")
		if name != "public" && name != "private" && name != "s-maxage" {
			directives = append(directives, directive)
		}
	}
	h["Cache-Control"] = []string{strings.Join(directives, ", ")}

	// CDNs and nginx obey these instead of Cache-Control.
	for name := range h {
		if strings.HasSuffix(name, "-Cache-Control") || name == "Surrogate-Control" || name == "X-Accel-Expires" {
			delete(h, name)
		}
	}
}

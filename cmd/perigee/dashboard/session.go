package dashboard

import (
	"crypto/rand"
	"crypto/subtle"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
)

// contentSecurityPolicy allows only the dashboard's own files: no inline scripts or styles, no other hosts, no framing.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// sessions exchanges one-time tokens for the session cookie. It is safe for concurrent use.
type sessions struct {
	cookieName string // includes the port, because a browser shares cookies between the ports of a host
	secret     string // the cookie's value

	mu    sync.Mutex
	token string // the unused token; "" = none
}

// issue returns the unused token. If there is none, it creates one and reports that it is new.
func (s *sessions) issue() (token string, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isNew = s.token == ""; isNew {
		s.token = rand.Text()
	}
	return s.token, isNew
}

// redeem reports whether token is the unused token, and invalidates it if so.
func (s *sessions) redeem(token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.token == "" || subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) != 1 {
		return false
	}
	s.token = ""
	return true
}

func (s *sessions) signedIn(r *http.Request) bool {
	for _, c := range r.CookiesNamed(s.cookieName) {
		if subtle.ConstantTimeCompare([]byte(c.Value), []byte(s.secret)) == 1 {
			return true
		}
	}
	return false
}

// wantedPageCookie holds the page that a browser has asked for before it signed in, because the link in the terminal may be older.
func (s *sessions) wantedPageCookie(value string, maxAge int) *http.Cookie {
	return &http.Cookie{Name: s.cookieName + "-page", Value: value, Path: "/", MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteLaxMode}
}

func (s *sessions) rememberWantedPage(w http.ResponseWriter, r *http.Request) {
	const lifetimeSeconds = 10 * 60
	if !r.URL.Query().Has("token") {
		http.SetCookie(w, s.wantedPageCookie(url.QueryEscape(r.URL.RequestURI()), lifetimeSeconds))
	}
}

// takeWantedPage returns "/" if there is none. Any server on the same host can set the cookie, so it is not trusted.
func (s *sessions) takeWantedPage(w http.ResponseWriter, r *http.Request) string {
	deletion := s.wantedPageCookie("", -1)
	c, err := r.Cookie(deletion.Name)
	if err != nil {
		return "/"
	}
	http.SetCookie(w, deletion)

	text, _ := url.QueryUnescape(c.Value)
	page, err := url.ParseRequestURI(text)
	if err != nil {
		return "/"
	}
	return localURL(page.EscapedPath(), page.Query())
}

// guard sets the security headers and rejects requests that another site made the browser send.
func guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-store")
		switch {
		case !isLoopbackHost(r.Host): // prevents DNS rebinding
			http.Error(w, "the dashboard responds only at localhost or a loopback address", http.StatusMisdirectedRequest)
		case !isOwnRequest(r):
			http.Error(w, "the dashboard does not accept requests from other sites", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isLoopbackHost accepts any port, so that the dashboard works through an SSH tunnel.
func isLoopbackHost(hostPort string) bool {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		host = strings.Trim(hostPort, "[]")
	}
	addr, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || (err == nil && addr.IsLoopback())
}

// isOwnRequest reports whether a request comes from one of the dashboard's pages or follows a link to one.
func isOwnRequest(r *http.Request) bool {
	if origin := r.Header.Get("Origin"); origin != "" || (r.Method != http.MethodGet && r.Method != http.MethodHead) {
		return origin == "http://"+r.Host
	}
	site := r.Header.Get("Sec-Fetch-Site")
	return site == "" || site == "none" || site == "same-origin" || r.Header.Get("Sec-Fetch-Dest") == "document"
}

// requireSession passes on the requests of browsers that have redeemed a token.
func (s *Server) requireSession(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		switch {
		case r.Method == http.MethodGet && query.Has("token") && (s.sessions.redeem(query.Get("token")) || s.sessions.signedIn(r)):
			http.SetCookie(w, &http.Cookie{
				Name:     s.sessions.cookieName,
				Value:    s.sessions.secret,
				Path:     "/",
				HttpOnly: true,
				SameSite: http.SameSiteLaxMode,
			})
			query.Del("token")
			target := localURL(r.URL.EscapedPath(), query)
			if target == "/" {
				target = s.sessions.takeWantedPage(w, r)
			}
			http.Redirect(w, r, target, http.StatusSeeOther)
		case s.sessions.signedIn(r):
			next.ServeHTTP(w, r)
		default:
			if strings.Contains(r.Header.Get("Accept"), "text/html") {
				s.sessions.rememberWantedPage(w, r)
				if token, isNew := s.sessions.issue(); isNew && s.cfg.OnNewLink != nil {
					s.cfg.OnNewLink(s.linkWith(token))
				}
			}
			s.writeHTML(w, r, http.StatusUnauthorized, "signin", nil)
		}
	})
}

package edgeproxy

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

const accessUser = "Cf-Access-Authenticated-User-Email"

func trustingProxy(c *Config) {
	c.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.9/32")}
	c.TrustedHeaders = []string{strings.ToLower(accessUser), "Remote-User"}
}

func TestClaimsOfClientsAreRemovedAndTokensPass(t *testing.T) {
	var seen http.Header
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(_ http.ResponseWriter, r *http.Request) { seen = r.Header }), newHops())
	passes := func(name string) bool {
		r := request("GET", "/", nil)
		r.Header.Set(name, "ada")
		rec, _ := send(p, r)
		equal(t, "status with "+name, rec.Code, http.StatusOK)
		return seen.Get(name) != ""
	}

	claims := strings.Fields(accessUser + ` X-MS-CLIENT-PRINCIPAL X-MS-CLIENT-PRINCIPAL-NAME X-Goog-Authenticated-User-Email
		X-Amzn-Oidc-Identity X-Amzn-Lambda-Context X-Appengine-Cron Fly-Client-IP CF-IPCity CloudFront-Viewer-Address`)
	for _, name := range append(claims, claimPrefixes...) {
		for _, separator := range []string{"-", "_", "."} {
			spelling := strings.ReplaceAll(name, "-", separator)
			equal(t, spelling+" passes", passes(spelling), false)
		}
		equal(t, name+" is an allowed trailer", trailerAllowed(name), false)
	}

	for name := range strings.FieldsSeq(`Authorization Cf-Access-Jwt-Assertion Cf-Access-Client-Secret X-Goog-Iap-Jwt-Assertion
		X-Amzn-Oidc-Data X-Ms-Token-Aad-Id-Token X-Goog-Channel-Token X-Ms-Client-Request-Id Remote-User`) {
		equal(t, name+" passes", passes(name), true)
	}
}

func TestOnlyTrustedProxyMaySendNamedClaims(t *testing.T) {
	echo := newLocal(func(w http.ResponseWriter, r *http.Request) {
		for name := range strings.FieldsSeq(accessUser + " Remote-User Remote_User Cf_Access_Authenticated_User_Email Fly-Client-Ip Cf-Ipcountry") {
			_, _ = w.Write([]byte(r.Header.Get(name)))
		}
	})
	p := newProxy(t, newWorld("fra-1"), "fra-1", echo, newHops(), withTLS(t, newCA(t)), trustingProxy)
	run(t, p)
	_, addr := p.Addrs()

	said := accessUser + ": a\r\nRemote-User: b\r\nRemote_User: c\r\nCf_Access_Authenticated_User_Email: d\r\nFly-Client-IP: e\r\n" +
		"CF-IPCountry: f\r\nX-Forwarded-For: 127.0.0.9\r\n"
	equal(t, "trusted", ask(dialFrom(t, "127.0.0.9", addr), said), "ab")
	equal(t, "not trusted", ask(dialFrom(t, "127.0.0.1", addr), said), "")
}

func TestHeaderThatIsAlwaysRemovedCannotBeTrusted(t *testing.T) {
	for _, name := range []string{"x-real-ip", "CF-IPCountry", "X-Forwarded-User", "Perigee-Trigger", HeaderService} {
		if _, err := canonicalTrustedHeaders([]string{name}); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

func TestFunctionMayMakeClaimsToAnother(t *testing.T) {
	var seen string
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(_ http.ResponseWriter, r *http.Request) { seen = r.Header.Get(accessUser) }), newHops())
	r := request("GET", "/", nil)
	r.Header.Set(accessUser, "ada")
	send(p, r.WithContext(perigee.WithCall(r.Context(), 1, "login")))
	equal(t, "user", seen, "ada")
}

func TestWorkerRemovesClaimsThatAnOlderGatewayForwards(t *testing.T) {
	for level, want := range map[feature.Feature]string{feature.Base: "ada", feature.StripsClaims: "ada192.0.2.1"} {
		var seen string
		local := newLocal(func(_ http.ResponseWriter, r *http.Request) {
			seen = r.Header.Get(accessUser) + r.Header.Get("Fly-Client-Ip")
		})
		w := newWorld("fra-1", "wdc-1")
		w.changeNode("wdc-1", func(p *perigee.Peer) { p.Manifests = uint32(level) })

		r := hopRequest()
		r.Header.Set(accessUser, "ada")
		r.Header.Set("Fly-Client-Ip", "192.0.2.1")
		sendHop(newProxy(t, w, "fra-1", local, newHops(), trustingProxy), r)
		equal(t, "claims", seen, want)
	}
}

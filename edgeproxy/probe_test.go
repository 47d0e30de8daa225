package edgeproxy

import (
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee/placement/ingress"
)

func TestGatewayAnswersProbesWithoutRunningFunction(t *testing.T) {
	ca := newCA(t)
	function := newLocal(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	p := newProxy(t, newWorld("fra-1"), "fra-1", function, newHops(), withH3(t, ca))
	run(t, p)
	token, want := ingress.ProbeTokens(p.cfg.View().Desired.Cluster)

	for c, scheme := range map[*http.Client]string{client(t, p, ca, false): "http", client(t, p, ca, true): "https", client3(t, p, ca): "https"} {
		url := scheme + "://" + testHost + ingress.ProbePath
		resp, _ := get(t, c, url)
		equal(t, "status without the token", resp.StatusCode, http.StatusTeapot)

		r, _ := http.NewRequest(http.MethodGet, url, nil)
		r.Header.Set(ingress.ProbeHeader, token)
		resp, _ = do(t, c, r)
		equal(t, "status", resp.StatusCode, http.StatusNoContent)
		equal(t, "token", resp.Header.Get(ingress.ProbeHeader), want)
	}
}

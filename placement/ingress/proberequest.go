package ingress

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"

	"github.com/perigee-edge/perigee"
)

// A probe of a gateway is an ordinary request, so that it passes through a proxy that terminates TLS.
const (
	ProbePath   = "/.well-known/perigee-probe"
	ProbeHeader = "Perigee-Probe"
)

// ProbeTokens returns the values of ProbeHeader in a probe and in its response. They tell a cluster's gateways from
// other servers, including those of other clusters and those that echo headers. They are not credentials.
func ProbeTokens(cluster perigee.ClusterID) (request, response string) {
	sum := sha256.Sum256([]byte("perigee probe v1\x00" + cluster))
	return hex.EncodeToString(sum[:16]), hex.EncodeToString(sum[16:])
}

// AnswerProbe responds to a request if it is a probe from this cluster, and reports whether it was one.
func AnswerProbe(w http.ResponseWriter, r *http.Request, view func() *perigee.View) bool {
	// The server would wait for a body without the limits that apply to other requests.
	if r.URL.Path != ProbePath || r.ContentLength > 0 || len(r.TransferEncoding) > 0 {
		return false
	}
	request, response := ProbeTokens(view().Desired.Cluster)
	if r.Header.Get(ProbeHeader) != request {
		return false
	}

	w.Header().Set(ProbeHeader, response)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusNoContent)
	return true
}

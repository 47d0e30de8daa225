package reqctx

import "net/http"

// This file recognizes the requests that carry an RPC session of a service binding. The body of such a request stays
// open for as long as the call and its stubs last, so no part of a node may wait for its end. The messages are described in
// runtime/lang/js/rpc/frames.ts.

const (
	mediaType     = "application/vnd.perigee.rpc"
	serviceHeader = "X-Perigee-Service" // gateways strip it from the requests of clients
)

// ResponseHeaders has the header lines of a response that accepts a session.
const ResponseHeaders = "Content-Type:" + mediaType + "\n" + serviceHeader + ":session"

// IsRPCSession reports whether the headers are those of a session.
func IsRPCSession(h http.Header) bool {
	return h[serviceHeader] != nil && h.Get("Content-Type") == mediaType
}

// DeclineRPCSession responds in place of a revision without Manifest.RPCSessions. The call then fails, unless release 0.10 or an
// earlier one has built the caller, which repeats it with only data.
func DeclineRPCSession(w http.ResponseWriter) {
	w.Header().Set(serviceHeader, "declined")
	w.WriteHeader(http.StatusNoContent)
}

package edgeproxy

import "github.com/perigee-edge/perigee/internal/cluster/signedurl"

// isSignedURL reports whether the request transfers a blob. It is routed like any other, so the hard rules apply, but the
// worker answers it without the function's code. It therefore says nothing about a revision or a replica, and is neither
// measured nor cached.
func (v *requestState) isSignedURL() bool { return signedurl.Matches(v.fn, v.clientRequest.URL) }

package edgeproxy

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// serveRedirect responds if the request's route redirects, and reports whether it has. A redirect has none of the function's
// content, so it needs no password, and a visitor logs in only at the target.
//
//go:noinline
func (v *requestState) serveRedirect() bool {
	status, location := v.findRedirect()
	if status == 0 {
		return false
	}

	v.receipt.Reason = manifest.RedirectReason
	v.response.Header().Set("Location", location)
	v.response.Header().Set("Content-Length", "0")
	v.response.WriteHeader(status)
	return true
}

// findRedirect returns the status 0 unless the request's route redirects. A call addresses a function and not a route.
func (v *requestState) findRedirect() (status int, location string) {
	d, m := v.view.Desired, v.newestManifest()
	if !manifest.AnyRedirect(m.Routes) || perigee.CallerFrom(v.clientRequest.Context()) != "" {
		return 0, ""
	}
	return manifest.FindRedirect(m, d.Domain, d.RouteHost(v.host), v.clientRequest.URL)
}

// newestManifest returns the manifest of the last deploy. Its routes and its password apply even if its rollout has failed.
func (v *requestState) newestManifest() *perigee.Manifest {
	if fn := v.view.Desired.Functions[v.fn.Name]; fn != nil {
		return &fn.Live.Manifest
	}
	return &v.fn.Live.Manifest
}

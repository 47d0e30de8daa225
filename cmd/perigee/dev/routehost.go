package dev

import (
	"fmt"
	"net/http"
	"net/url"
)

// handleRefusedAddress inspects the response of a function that has seen the browser's address in r.
func (f *functionProxy) handleRefusedAddress(r *http.Request, resp *http.Response, routeOrigin string) {
	isFirstResponse := !f.hasResponded.Swap(true)
	mayRefuseHost := resp.StatusCode == http.StatusBadRequest || resp.StatusCode == http.StatusMisdirectedRequest
	if isFirstResponse && mayRefuseHost && r.Method == http.MethodGet {
		fmt.Fprintf(f.stderr, "hint: if the app refuses the host %s, pass --route-host to show it %s\n", r.Host, routeOrigin)
	}

	target, err := url.Parse(resp.Header.Get("Location"))
	if err != nil || !isHTTPSVariant(target, r.Host) {
		return
	}

	// Nothing serves that address. The browser comes back instead, and must not remember a redirect to the same URL.
	target.Scheme, target.Host = "http", r.Host
	resp.Header.Set("Location", target.String())
	resp.Header.Set("Cache-Control", "no-store")
	if !f.showsRouteHost.Swap(true) {
		fmt.Fprintf(f.stderr, "the app redirects to HTTPS, so it now sees the address %s, as with --route-host\n", routeOrigin)
	}
}

// isHTTPSVariant reports whether target is an HTTPS address on host, with the same port or none.
func isHTTPSVariant(target *url.URL, host string) bool {
	isSameName := target.Hostname() == (&url.URL{Host: host}).Hostname()
	return target.Scheme == "https" && (target.Host == host || (isSameName && target.Port() == ""))
}

package reqctx

// IsHopByHopHeader reports whether a header applies only to one connection (RFC 9110, section 7.6.1, plus common
// extensions).
func IsHopByHopHeader(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Connection", "Proxy-Authenticate", "Proxy-Authorization",
		"Te", "Transfer-Encoding", "Upgrade", "Http2-Settings":
		return true
	}
	return false
}

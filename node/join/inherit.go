package join

// This file defines the settings that a joining node takes from the node that admits it. They live in each
// node.toml, but clients expect the same from every gateway.

// InheritedSettings is part of the reply to a join.
type InheritedSettings struct {
	RedirectHTTP bool `json:"redirect_http,omitempty"` // port 80 redirects to HTTPS
	DNSWildcard  bool `json:"dns_wildcard,omitempty"`  // the name servers ask for a wildcard certificate
	GeoDNS       bool `json:"geodns,omitempty"`        // the cluster has a name server, so a stop must outlast DNS caches
}

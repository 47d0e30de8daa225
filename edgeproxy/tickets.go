package edgeproxy

import (
	"crypto/tls"
	"sync"
)

// maxSessionTicketConfigs limits the number of cached TLS configurations, which are cheap to recreate.
const maxSessionTicketConfigs = 1024

// sessionTicketConfigCache caches a TLS configuration for each set of cluster-wide session ticket keys, so that clients
// can resume a session on any node.
type sessionTicketConfigCache struct {
	base *tls.Config
	keys func(host string) [][32]byte

	mu     sync.Mutex // guards byKeys
	byKeys map[[32]byte]*tls.Config
}

// withClusterTicketKeys configures base to use the shared ticket keys. Tickets never allow early data (0-RTT).
func (p *Proxy) withClusterTicketKeys(base *tls.Config) *tls.Config {
	if p.cfg.TicketKeys == nil {
		return base
	}
	t := &sessionTicketConfigCache{base: base.Clone(), keys: p.cfg.TicketKeys, byKeys: map[[32]byte]*tls.Config{}}
	base.GetConfigForClient = t.forClient
	return base
}

// forClient implements tls.Config.GetConfigForClient. It returns nil to keep the base configuration.
func (t *sessionTicketConfigCache) forClient(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	keys := t.keys(canonicalHost(hello.ServerName))
	if len(keys) == 0 {
		return nil, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.byKeys[keys[0]]
	if c == nil {
		if len(t.byKeys) >= maxSessionTicketConfigs {
			clear(t.byKeys)
		}
		c = t.base.Clone()
		c.SetSessionTicketKeys(keys)
		t.byKeys[keys[0]] = c
	}
	return c, nil
}

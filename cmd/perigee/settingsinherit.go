package main

import (
	"fmt"
	"io"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// inheritSettings adds the cluster's settings to the node.toml that was just created for a join, and to r.cfg.
func (r *nodeRunner) inheritSettings(set *nodeConfigFlags, warn io.Writer) error {
	set.inherited = r.inherited
	cfg, err := set.parse(r.configPath)
	if err != nil {
		return err
	}

	// The token is spent, so a port that is taken must not keep the node from starting.
	if cfg.RedirectHTTP && !r.cfg.RedirectHTTP {
		l, err := osnet.ListenTCP(cfg.HTTP)
		if err != nil {
			fmt.Fprintf(warn, "warning: the cluster redirects HTTP to HTTPS, but this node cannot (%v): free the port, and set http = %q and redirect_http = true in %s\n",
				err, cfg.HTTP, r.configPath)
			set.inherited.RedirectHTTP = false
		} else {
			l.Close()
			r.cfg.HTTP, r.cfg.RedirectHTTP = cfg.HTTP, true
		}
	}

	r.cfg.DNSWildcard = cfg.DNSWildcard
	r.cfg.DNSDrainTimeout = cfg.DNSDrainTimeout
	return set.write(r.configPath)
}

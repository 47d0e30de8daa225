package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newCache(t *clusterTarget) *cobra.Command {
	return newCommandGroup("cache", "Manage the response cache", newCachePurge(t))
}

func newCachePurge(t *clusterTarget) *cobra.Command {
	var m perigee.PurgeMatch
	c := &cobra.Command{
		Use:   "purge",
		Short: "Remove cached responses from all gateways",
		Long: "Purge removes the cached responses that match all of the given flags. A gateway that is offline\n" +
			"applies the purge when it returns, before it uses its cache. The cluster keeps the last 256 purges\n" +
			"of each function. A gateway that may have missed older ones drops all of that function's cached\n" +
			"responses.\n\n" +
			"With a deploy key that is limited to some functions, --function is required.",
		Example: "  perigee cache purge --tag product-7\n  perigee cache purge --function shop --host shop.example.com",
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch m.Host = strings.TrimSuffix(strings.ToLower(m.Host), "."); {
			case m == perigee.PurgeMatch{}:
				return usageErrorf("specify what to purge: --tag, --host or --function")
			case strings.Contains(m.Tag, ","):
				return usageErrorf("--tag %q: a tag cannot contain commas; purge one at a time", m.Tag)
			}
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			if m.Function != "" {
				if _, _, err := p.Function(cmd.Context(), m.Function); err != nil {
					return err
				}
			}

			matches := []perigee.PurgeMatch{m}
			if strings.HasPrefix(m.Host, "*.") {
				if matches, err = expandWildcardPurge(cmd, p, m); err != nil {
					return err
				}
			}

			var ack admin.Ack
			for _, match := range matches {
				if ack, err = p.Purge(cmd.Context(), match); err != nil {
					return err
				}
			}
			return t.printResult(cmd, ack, "purged; recorded on %s, other gateways apply the purge within seconds\n", display.List(ack.Stored))
		},
	}
	c.Flags().StringVar(&m.Tag, "tag", "", "purge responses whose Cache-Tag header contains this `TAG`")
	c.Flags().StringVar(&m.Host, "host", "", "purge responses for this `HOST`, or of the functions whose route is this wildcard")
	c.Flags().StringVar(&m.Function, "function", "", "purge responses of this `FUNCTION`")
	return c
}

// expandWildcardPurge returns a purge for each function that has the wildcard in m as a route. Nodes reject a record that
// names the wildcard itself.
func expandWildcardPurge(cmd *cobra.Command, p *admin.UserClient, m perigee.PurgeMatch) (matches []perigee.PurgeMatch, err error) {
	functions, err := p.Functions(cmd.Context())
	if err != nil {
		return nil, err
	}

	isWildcard := func(r perigee.Route) bool { return r.Host == m.Host }
	for _, f := range functions {
		isSelected := m.Function == "" || m.Function == f.Name
		if isSelected && slices.ContainsFunc(f.Live.Manifest.Routes, isWildcard) {
			fmt.Fprintf(cmd.ErrOrStderr(), "note: the purge applies to %s on all of its hosts\n", f.Name)
			matches = append(matches, perigee.PurgeMatch{Function: f.Name, Tag: m.Tag})
		}
	}
	if len(matches) == 0 {
		return nil, fmt.Errorf("--host %s: no selected function has this wildcard as a route: `perigee ls` lists the routes", m.Host)
	}
	return matches, nil
}

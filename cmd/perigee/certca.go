package main

import (
	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/node/admin"
)

func newCertCA(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "ca",
		Short: "Print the cluster's CA certificate for clients to trust",
		Long: "Hosts without a public certificate use one from the cluster's own CA. Install this command's output\n" +
			"on clients that need to trust those hosts. A year before the CA certificate expires,\n" +
			"`perigee status` warns you and this command prints its successor, which has the same key.",
		Example: "  perigee cert ca > perigee-ca.pem\n  curl --cacert perigee-ca.pem https://hello.perigee.internal/",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			ca, err := p.WebCA(cmd.Context())
			if err != nil {
				return err
			}
			return t.printResult(cmd, ca, "%s", ca.Certificate)
		}),
	}
}

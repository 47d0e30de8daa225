package main

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newCert(t *clusterTarget) *cobra.Command {
	return newCommandGroup("cert", "Manage TLS certificates", newCertLs(t), newCertRenew(t), newCertImport(t), newCertCA(t))
}

func newCertLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List hosts and their certificates",
		Long: "Ls shows whether each host's certificate comes from a public CA or from the cluster's own CA, when\n" +
			"it expires, and why its last order failed, if it did.",
		Example: "  perigee cert ls",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			list, err := p.Certs(cmd.Context())
			if err != nil {
				return err
			}
			out := display.NewTable("HOST", "FROM", "EXPIRES", "STATE")
			for _, c := range list {
				expires := ""
				if !c.Expires.IsZero() {
					expires = fmt.Sprintf("%s (%s)", c.Expires.Format(time.DateOnly), formatTimeLeft(time.Until(c.Expires)))
				}
				out.AddRow(c.Host, c.From+" CA", expires, describeCertStatus(&c))
			}
			return t.printTable(cmd, list, out)
		}),
	}
}

func formatTimeLeft(d time.Duration) string {
	switch {
	case d < 0:
		return "expired"
	case d < 48*time.Hour:
		return d.Round(time.Minute).String()
	}
	return fmt.Sprintf("%d days", int(d.Hours())/24)
}

// describeCertStatus describes a certificate's order or distribution status.
func describeCertStatus(c *admin.CertStatus) string {
	switch {
	case c.Running:
		return "being ordered by " + string(c.Issuer)
	case c.Error != "":
		s := c.Issuer
		return fmt.Sprintf("%s failed: %s; next attempt %s", s, c.Error, c.Next.Local().Format(secondLayout))
	case c.From == "public" && !c.Here:
		return "shared by " + string(c.By) + ", not available on the queried node"
	case c.From == "public":
		return "shared by " + string(c.By)
	}
	return "-"
}

func newCertRenew(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "renew HOST",
		Short:   "Order a new certificate for a host now",
		Example: "  perigee cert renew shop.example.com",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			if err := p.RenewCert(cmd.Context(), args[0]); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s: ordering a new certificate; `perigee cert ls` shows the progress\n", args[0])
			return err
		}),
	}
}

func newCertImport(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "import HOST CHAIN KEY",
		Short: "Import an existing certificate and private key",
		Long: "Import encrypts a certificate and its key for the nodes that serve the host. The files can be PEM or\n" +
			"DER, in either order. If one file contains both, give it twice. HOST can be a wildcard such as\n" +
			"\"*.example.com\".\n\n" +
			"If a public CA is configured, Perigee replaces the certificate in the last third of its lifetime.",
		Example: "  perigee cert import shop.example.com fullchain.pem privkey.pem",
		RunE: func(cmd *cobra.Command, args []string) error {
			var files certFiles
			for _, name := range slices.Compact(slices.Clone(args[1:])) {
				b, err := os.ReadFile(name)
				if err == nil {
					err = files.add(name, b)
				}
				if err != nil {
					return err
				}
			}

			chain, key, err := files.chainAndKey()
			if err != nil {
				return fmt.Errorf("%s: %w", strings.Join(args[1:], ", "), err)
			}
			if issuer := missingIssuer(chain); issuer != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s lacks the certificate of its issuer, %q: clients that "+
					"know only root CAs can't verify it; import the file with the whole chain (fullchain.pem)\n", args[1], issuer)
			}

			in := admin.CertImport{Host: args[0]}
			if in.Chain, in.Key, err = encodeCertAndKeyPEM(chain, key); err != nil {
				return err
			}

			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			if err := p.ImportCert(cmd.Context(), in); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s: the certificate is now shared with the nodes that serve this host\n", args[0])
			return err
		},
	}
}

// missingIssuer returns the leaf's issuer if it is neither in the chain nor a root that this machine trusts.
func missingIssuer(chain []*x509.Certificate) string {
	leaf := chain[0]
	for _, c := range chain { // a self-signed certificate is its own issuer
		if leaf.CheckSignatureFrom(c) == nil {
			return ""
		}
	}
	if _, err := leaf.Verify(x509.VerifyOptions{CurrentTime: leaf.NotBefore}); err == nil || bytes.Equal(leaf.RawIssuer, leaf.RawSubject) {
		return ""
	}
	return leaf.Issuer.String()
}

package main

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/blob"
)

func newBlobSign(t *clusterTarget) *cobra.Command {
	var method, expires, maxSize, mediaType, filename string
	var ifAbsent bool
	c := &cobra.Command{
		Use:   "sign FUNCTION STORE KEY",
		Short: "Print a URL with which anyone can download or upload one object",
		Long: "The URL is on the function's first route, and works without running the function. It stays valid until it\n" +
			"expires or `perigee blob revoke-urls` ends it, even if your key is revoked.",
		Example: "  perigee blob sign shop photos tea.jpg --expires 24h\n  perigee blob sign shop photos new.jpg --method PUT --max-size 10MiB",
		RunE: func(cmd *cobra.Command, args []string) error {
			var lifetime perigee.Duration
			if err := lifetime.UnmarshalText([]byte(expires)); err != nil {
				return usageErrorf("invalid --expires: %v", err)
			}

			query := url.Values{
				"sign":        {""},
				"key":         {args[2]},
				"method":      {method},
				"expiresIn":   {strconv.FormatFloat(time.Duration(lifetime).Seconds(), 'f', -1, 64)},
				"contentType": {mediaType},
				"filename":    {filename},
				"ifAbsent":    {strconv.FormatBool(ifAbsent)},
			}
			if maxSize != "" {
				var size perigee.Bytes
				if err := size.UnmarshalText([]byte(maxSize)); err != nil {
					return usageErrorf("invalid --max-size: %v", err)
				}
				query.Set("maxSize", strconv.FormatInt(int64(size), 10))
			}

			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			var signed blob.SignedURL
			if err := blobJSON(cmd.Context(), p, args, remote.BlobRequest(http.MethodPost, query, nil), &signed); err != nil {
				return err
			}
			return t.printResult(cmd, signed, "%s\n", signed.URL)
		},
	}

	c.Flags().StringVar(&method, "method", http.MethodGet, "the `METHOD` to allow: GET or PUT")
	c.Flags().StringVar(&expires, "expires", "1h", "the `DURATION` for which the URL is valid, up to a week")
	c.Flags().StringVar(&maxSize, "max-size", "", "the largest `SIZE` of an upload; required with PUT")
	c.Flags().BoolVar(&ifAbsent, "if-absent", false, "refuse an upload if the key exists")
	c.Flags().StringVar(&mediaType, "type", "", "media `TYPE` with which the object is stored or served")
	c.Flags().StringVar(&filename, "filename", "", "make browsers save the download under this `NAME`")
	return c
}

func newBlobRevokeURLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke-urls FUNCTION STORE",
		Short:   "End all signed URLs of a blob store",
		Long:    "Revoke-urls replaces the store's signing key, and waits 15 seconds until no node uses the old one. URLs that\nare signed meanwhile may end too. Transfers that have begun are finished.",
		Example: "  perigee blob revoke-urls shop photos",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			fmt.Fprintln(cmd.ErrOrStderr(), "replacing the signing key on all nodes")
			resp, err := p.Blob(cmd.Context(), args[0], args[1], remote.BlobRequest(http.MethodPost, url.Values{"revokeUrls": {""}}, nil))
			if err != nil {
				return err
			}
			resp.Body.Close()
			return t.printResult(cmd, struct{}{}, "revoked the signed URLs of %s\n", args[1])
		}),
	}
}

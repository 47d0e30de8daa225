package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newPreview(t *clusterTarget) *cobra.Command {
	c := newCommandGroup("preview", "List and remove the previews of branches", newPreviewLs(t), newPreviewRm(t))
	c.Long = previewHelpText
	return c
}

// printPreviewLabels shows the hosts that stand in for production's wildcard route.
func printPreviewLabels(w io.Writer, s *admin.FunctionStatus) {
	if !s.Live.Manifest.PreviewLabels || len(s.URLs) == 0 {
		return
	}

	room := perigee.MaxLabel - len(perigee.PreviewLabelSeparator+s.Name)
	if room < 1 {
		fmt.Fprintln(w, "the preview's name leaves no room for the wildcard's hosts: deploy with --preview and a shorter name")
		return
	}
	pattern := strings.Replace(s.URLs[0], "//", "//LABEL"+perigee.PreviewLabelSeparator, 1)
	fmt.Fprintf(w, "  %s for the wildcard route, where LABEL has up to %s\n", pattern, display.Plural(room, "character"))
}

const previewHelpText = `A preview is a branch's copy of a function, with its own URL and data. For a preview of each pull
request, store the output of this command as the CI secret PERIGEE_CREDENTIAL:

    perigee key create --name previews --functions 'shop-preview-*' --hosts staging.example.com --ci

Run the first of these commands after each push, and the second when the pull request is closed:

    perigee deploy --json --preview | jq -er '.function.urls[0]'
    perigee preview rm shop --if-exists

"perigee help websites" shows how to require a password, and docs/deploy/deploying.md has a workflow for
GitHub Actions.`

// previewListing is one entry in the output of `perigee preview ls --json`.
type previewListing struct {
	Function string             `json:"function"` // the production function
	Branch   string             `json:"branch"`
	Name     string             `json:"name"` // the preview's own function name
	Revision perigee.RevisionID `json:"revision"`
	Expires  time.Time          `json:"expires"`
	URLs     []string           `json:"urls"`
}

func newPreviewLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls [FUNCTION]",
		Short:   "List previews with their URLs and expiry times",
		Example: "  perigee preview ls\n  perigee preview ls shop --json",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			functions, err := p.Functions(cmd.Context())
			if err != nil {
				return err
			}
			list, out := []previewListing{}, display.NewTable("FUNCTION", "BRANCH", "REVISION", "EXPIRES", "URL")
			out.EmptyMessage = "no previews: `perigee deploy --preview` creates one"
			for _, f := range functions {
				if e := f.Live.Manifest.Environment; e.IsPreview() && (len(args) == 0 || slices.Contains(args, e.Of)) {
					list = append(list, previewListing{e.Of, e.Branch, f.Name, f.Live.ID, f.Expires, f.URLs})
					out.AddRow(e.Of, e.Branch, string(f.Live.ID), formatExpiry(f.Expires), strings.Join(f.URLs, " "))
				}
			}
			return t.printTable(cmd, list, out)
		}),
	}
}

func formatExpiry(at time.Time) string { return at.UTC().Format("2006-01-02 15:04 UTC") }

func newPreviewRm(t *clusterTarget) *cobra.Command {
	var ifExists bool
	c := &cobra.Command{
		Use:     "rm FUNCTION [BRANCH]",
		Short:   "Remove a preview with its state and secrets",
		Long:    "Rm removes a preview before it expires. BRANCH defaults to the current Git or CI branch.",
		Example: "  perigee preview rm shop feature/cart\n  perigee preview rm shop --if-exists",
		RunE: func(cmd *cobra.Command, args []string) error {
			branch := currentBranchArg
			if len(args) == 2 {
				branch = args[1]
			}
			e, err := previewOfBranch(cmd.Context(), branch, ".")
			if err != nil {
				return err
			}
			e.Of = args[0]
			name, err := e.FunctionName()
			if err != nil {
				return err
			}
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}

			reportAbsent := func() error {
				return t.printResult(cmd, admin.Ack{Stored: []perigee.NodeID{}}, "nothing to remove: %s is not deployed\n", e)
			}
			if ifExists {
				if _, _, err := p.Function(cmd.Context(), name); errors.Is(err, admin.ErrNotFound) {
					return reportAbsent()
				}
			}

			if err := confirmOutage(cmd, fmt.Sprintf("removing %s deletes its data and secrets", e)); err != nil {
				return err
			}
			saveRecentWrites(cmd, p, name)
			ack, err := p.Remove(cmd.Context(), name)
			if ifExists && errors.Is(err, admin.ErrNotFound) { // another job was faster
				return reportAbsent()
			}
			if err != nil {
				return err
			}
			return t.printResult(cmd, ack, "removed %s, with its state and secrets; recorded on %s\n", e, display.List(ack.Stored))
		},
	}
	c.Flags().BoolVar(&ifExists, "if-exists", false, "succeed if the preview has expired, was removed or was never deployed")
	return c
}

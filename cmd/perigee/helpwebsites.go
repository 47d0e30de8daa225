package main

import (
	_ "embed"

	"github.com/spf13/cobra"
)

//go:generate go test -trimpath -vet=off -run ^TestWebsitesHelpMatchesManual$ . -update-reference

// websitesHelpText is generated from the recipes in docs/write/websites.md, which go:embed cannot reach.
//
//go:embed helpwebsites.txt
var websitesHelpText string

// websitesHelpTopic is not among helpTopics, so that the command-line reference does not repeat the manual.
func websitesHelpTopic() *cobra.Command {
	return &cobra.Command{
		Use:   "websites",
		Short: "Passwords, redirects, allowed addresses, rate limits, maintenance",
		Long:  websitesHelpText,
	}
}

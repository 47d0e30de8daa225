package main

import (
	"regexp"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
)

// commit is set by the linker in `make build` and `make release`.
var commit string

func newVersion(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Example: "  perigee version",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.printResult(cmd, map[string]string{"version": perigee.Version}, "perigee version %s\n", versionText())
		},
	}
}

// versionText returns the version and the commit that --version prints.
func versionText() string {
	origin := "commit " + commit
	if commit == "" {
		info, _ := debug.ReadBuildInfo() // nil if there is none
		origin = buildOrigin(info)
	}
	return perigee.Version + " (" + origin + ")"
}

// pseudoVersionCommit matches the end of the version that Go gives to an untagged commit.
var pseudoVersionCommit = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)

// buildOrigin names the source of a binary from `go build` or `go install`. Go records no commit for a module that was
// downloaded by its tag, so the result is then the tag.
func buildOrigin(info *debug.BuildInfo) string {
	if info == nil {
		return "commit unknown"
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if revision := settings["vcs.revision"]; revision != "" {
		revision = revision[:min(len(revision), 12)]
		if settings["vcs.modified"] == "true" {
			revision += "-dirty"
		}
		return "commit " + revision
	}
	if match := pseudoVersionCommit.FindStringSubmatch(info.Main.Version); match != nil {
		return "commit " + match[1]
	}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		return "tag " + v
	}
	return "commit unknown"
}

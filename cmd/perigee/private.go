package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// printPrivateAccess says who can reach a private function, or one that has a password.
func printPrivateAccess(w io.Writer, m *perigee.Manifest) {
	if m.PasswordSecret != "" && !m.Private {
		fmt.Fprintf(w, "  protected: visitors log in with any user name and the password in the secret %s\n", m.PasswordSecret)
	}

	if !m.Private || m.IsBackgroundWorker() {
		return
	}
	var ways []string
	if len(m.On) > 0 {
		ways = append(ways, "its triggers")
	}
	if len(m.AllowedCallers) > 0 {
		ways = append(ways, "calls from "+strings.Join(m.AllowedCallers, ", "))
	}
	fmt.Fprintf(w, "  private: reachable only by %s\n", strings.Join(append(ways, "`perigee invoke "+m.Name+"`"), " and "))
}

// printInheritedCallers warns if a private environment has production's allowed_callers, and these admit a production
// function but not that function's own environment.
func printInheritedCallers(w io.Writer, production, m *perigee.Manifest) {
	if !slices.Equal(m.AllowedCallers, production.AllowedCallers) {
		return
	}
	suffix := strings.TrimPrefix(m.Name, production.Name)
	for _, caller := range m.AllowedCallers {
		if !strings.Contains(caller, "*") && !m.AllowsCaller(caller+suffix) {
			fmt.Fprintf(w, "warning: %s has the same allowed_callers as production, so %s may call it but %s may not: set allowed_callers in [environments.%s]\n",
				m.Name, caller, caller+suffix, m.Environment.Name)
			return
		}
	}
}

// formatURLs lists a function's URLs for a table.
func formatURLs(f *admin.FunctionStatus) string {
	if f.Live.Manifest.Private {
		return "(private)"
	}
	return strings.Join(f.URLs, " ")
}

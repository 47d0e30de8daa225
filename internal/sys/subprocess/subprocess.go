// Package subprocess starts and stops the user's programs, in the way that each system needs.
package subprocess

import (
	"os/exec"
	"slices"
	"strings"
)

// CredentialEnvVar has the key of a CI job.
const CredentialEnvVar = "PERIGEE_CREDENTIAL"

// BuildEnviron returns the environment for a build or an installer. It lacks CredentialEnvVar, because such a command runs
// the code of the project's dependencies, and may write its variables into published files.
func BuildEnviron(c *exec.Cmd) []string {
	return slices.DeleteFunc(c.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return strings.EqualFold(name, CredentialEnvVar) // Windows ignores the case
	})
}

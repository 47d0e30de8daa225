package starters

import (
	"flag"
	"os"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

var workDir = flag.String("projects", "", "the directory that keeps the generated projects between runs")

// starter is a new project of one framework.
type starter struct {
	name string

	// generate is a shell script that creates the directory $NAME and installs its packages. It is empty if the
	// framework's generator downloads a repository. The starter then runs only if it is in the work directory.
	generate string

	// check gets a copy of the project, to which the files of testdata/NAME were added.
	check func(*app)
}

func TestStartersWorkAfterAtMostOnePrintedStep(t *testing.T) {
	program := os.Getenv("PERIGEE_STARTERS")
	if program == "" {
		t.Skip("very long test: run `make test-starters`")
	}
	need.Tool(t, "chromium")
	for _, name := range []string{"CI", "DO_NOT_TRACK", "ASTRO_TELEMETRY_DISABLED", "NEXT_TELEMETRY_DISABLED", "NUXT_TELEMETRY_DISABLED", "TANSTACK_CLI_TELEMETRY_DISABLED"} {
		t.Setenv(name, "1")
	}
	must(t, os.MkdirAll(*workDir, 0o755))
	c := startCluster(t, program)

	selected := false
	for _, s := range slices.Concat(javaScriptStarters, []starter{fastAPIStarter}, databaseStarters, refusedServers) {
		t.Run(s.name, func(t *testing.T) {
			selected = true
			s.check(newApp(t, c, s))
		})
	}
	if !selected {
		t.Error("no starter was selected: check ONLY")
	}
}

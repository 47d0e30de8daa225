package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/s3test"
)

// In the script, `s3 down` and `s3 up` start and end an outage.
func TestStatusShowsAgeAndOmissionsOfContinuousBackup(t *testing.T) {
	need.Long(t)
	t.Parallel()
	proxy := s3test.Start(t).Proxy()
	t.Cleanup(proxy.Close)
	commands := storyCommands()
	commands["s3"] = func(_ *testscript.TestScript, _ bool, args []string) {
		proxy.Set(map[string]s3test.Fault{"up": s3test.Pass, "down": s3test.Refuse}[args[0]])
	}
	testscript.Run(t, testscript.Params{
		Files:               []string{"testdata/continuousbackup.txt"},
		RequireExplicitExec: true,
		Cmds:                commands,
		Setup: func(env *testscript.Env) error {
			var services []byte
			for _, name := range []string{"vault", "twin"} {
				services = fmt.Appendf(services, "[[s3_services]]\nname = %q\nregion = 'wdc'\nendpoint = %q\nbucket = %q\ncredentials = %q\n",
					name, proxy.Endpoint, proxy.Bucket, proxy.Credentials)
			}
			if err := os.WriteFile(filepath.Join(env.WorkDir, "services.toml"), services, 0o600); err != nil {
				return err
			}
			return setupStory(env)
		},
	})
}

package worker

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

func TestUnsupportedFeatureNamesTheRuntimeThatHasIt(t *testing.T) {
	const (
		page  = " is not supported: see docs/reference/javascript-compat.md"
		v8    = `set runtime = "v8" in perigee.toml`
		lines = "the container's lines"
	)
	worker := perigee.Manifest{Source: "a.js"}

	for _, tt := range []struct {
		manifest                 perigee.Manifest
		container, failure, want string
	}{
		{worker, "", "Error: util.MIMEType" + page, v8},
		{worker, "", "ReferenceError: WebAssembly is not defined", v8},
		{worker, "", "Error: worker_threads.Worker" + page, bundle.ContainerAdvice},
		{perigee.Manifest{Source: "a.js", WasmOnly: true}, lines, "Error: util.MIMEType" + page, lines},
		{perigee.Manifest{Source: "a.py"}, "", "OSError: [Errno 58] wasi does not support processes.", bundle.ContainerAdvice},

		{worker, "", "Error: the currency XYZ is not supported: use EUR", ""},
		{worker, "", "TypeError: Perigee does not support the binding AI: see docs/start/migrate.md", ""},
		{worker, "", "TypeError: node:child_process is not supported: to start processes, " + bundle.ContainerAdvice, ""},
	} {
		program := fstest.MapFS{bundle.ContainerAdviceFile: {Data: []byte(tt.container)}}
		added := strings.TrimPrefix(logTranslator(&tt.manifest, program)(tt.failure), tt.failure)
		if !strings.HasSuffix(added, tt.want) || (added == "") != (tt.want == "") {
			t.Errorf("%s: added %q, want %q", tt.failure, added, tt.want)
		}
	}
}

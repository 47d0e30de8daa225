package project

import (
	"slices"
	"testing"
)

func TestWranglerFlagsOrDefaultsSelectTheRequestSignal(t *testing.T) {
	const late = "compatibility_date = '2026-11-17'\n"
	for _, c := range []struct {
		wrangler, manifest string
		want               signalMode
	}{
		{"", "", signalExplicit},
		{"compatibility_date = '2026-11-16'", "", signalOff},
		{late, "", signalEvents},
		{late + "compatibility_flags = ['disable_request_signal']", "", signalOff},
		{late + "compatibility_flags = ['request_signal_passthrough']", "", signalInherited},
		{"compatibility_flags = ['request_signal_passthrough']", "", signalOff},
		{"compatibility_flags = ['enable_request_signal']", "", signalEvents},
		{"compatibility_flags = ['enable_request_signal']", "wrangler.ignore = ['enable_request_signal']", signalOff},
	} {
		project := files{"index.js": worker, "perigee.toml": c.manifest}
		if c.wrangler != "" {
			project["wrangler.toml"] = "main = 'index.js'\n" + c.wrangler
		}
		p, err := Load(project.write(t), Options{})
		if err != nil {
			t.Fatal(err)
		}

		addsFlag := slices.Contains(p.v8Compatibility().Flags, "enable_request_signal")
		if got := p.finalRuntimeConfig().RequestSignal; got != c.want || addsFlag != (c.want == signalExplicit) {
			t.Errorf("%+v: got %q, and the flag for V8: %t", c, got, addsFlag)
		}
	}
}

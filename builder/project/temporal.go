package project

import "github.com/perigee-edge/perigee/builder/source"

// temporalWarnings names the global Temporal if the project's compatibility date promises it to code that will not have it.
func (p *Project) temporalWarnings(program *source.Program) []string {
	m := p.Manifest
	runsOnlyOnV8 := m.RunsOnV8() && !m.HasObjects()
	if !p.expectsTemporal || runsOnlyOnV8 {
		return nil
	}

	file := program.FileThatNeedsTemporal()
	if file == "" {
		return nil
	}

	const polyfill = "install temporal-polyfill and import 'temporal-polyfill/global' first"
	switch {
	case m.RunsOnV8():
		return []string{file + " uses Temporal, which Durable Objects lack even on V8: if they need it, " + polyfill}
	case m.WasmOnly || m.HasObjects():
		return []string{file + " uses Temporal, which this runtime lacks, so that code will throw: " + polyfill}
	}
	return []string{file + " uses Temporal, which this runtime lacks, so that code will throw: " + polyfill + `, or set runtime = "v8" in perigee.toml`}
}

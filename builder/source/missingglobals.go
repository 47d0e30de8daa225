package source

import (
	"bytes"
	"maps"
	"regexp"
	"slices"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// This file finds the project's own uses of globals that the engine lacks. Packages are left out, because they usually
// reach such a global only if they are given one of its values.

// globalTemporal replaces the references that no variable or import binds.
const globalTemporal = "perigeeGlobalTemporal"

// denoWithoutKVModule removes the placeholder for Deno.openKv.
const denoWithoutKVModule = "js/platform/deno-without-kv.ts"

var (
	temporalUsePattern       = regexp.MustCompile(`\bTemporal\.[A-Z]\w*[.(]|\} = (globalThis\.)?Temporal;`)
	globalTemporalUsePattern = regexp.MustCompile(globalTemporal + `\.[A-Z]|\} = ` + globalTemporal + `;`)
	temporalTestPattern      = regexp.MustCompile(`typeof (\w+\.)?Temporal\b|"Temporal" in |\bTemporal\?\.|\b(globalThis|self)\.Temporal\s*[^.\s]`)
	temporalPolyfillPattern  = regexp.MustCompile(`\b(globalThis|self|global|window)(\.Temporal (\?\?|\|\|)?= |,[^;]{0,120}\bTemporal\b)`)

	denoKVCallPattern = regexp.MustCompile(`\bperigeeDeno\.openKv\(`)
	denoKVTestPattern = regexp.MustCompile(`(typeof |!|if \()perigeeDeno\.openKv\b[^(]|\bperigeeDeno\??\.openKv ?(\?|&&|\|\||[!=]=)|"openKv" in `)

	// denoKVGuardPattern matches a test for Deno itself, a polyfill, and a try block that only opens the store.
	denoKVGuardPattern = regexp.MustCompile(`typeof Deno\b|\bglobalThis\.Deno\b|"Deno" in |\.openKv = |\btry \{\s*[^;{}]*\.openKv\([^;]*;\s*\} catch`)
)

// FileThatNeedsTemporal returns a file of the project that uses the global Temporal without a polyfill or a test, or "".
func (p *Program) FileThatNeedsTemporal() string {
	file := p.ownFileMatching(temporalUsePattern)
	if file == "" || p.ownFileMatching(temporalTestPattern) != "" || temporalPolyfillPattern.Match(programText(p.unadaptedScript)) {
		return ""
	}

	// Only a parser can tell the global from a variable of that name, or from text in a string.
	parsed := esbuild.Transform(string(p.unadaptedScript), esbuild.TransformOptions{
		Define:   map[string]string{"Temporal": globalTemporal, "globalThis.Temporal": globalTemporal},
		LogLevel: esbuild.LogLevelSilent,
	})
	if !globalTemporalUsePattern.Match(parsed.Code) {
		return ""
	}
	return file
}

// testsForDenoKV reports whether a script checks that Deno.openKv exists.
func testsForDenoKV(script []byte) bool {
	return bytes.Contains(script, []byte("openKv")) && matchesNear(programText(script), denoKVTestPattern, "openkv")
}

func (p *Program) denoKVWarnings() []string {
	file := p.ownFileMatching(denoKVCallPattern)
	if file == "" || p.ownFileMatching(denoKVTestPattern) != "" || p.ownFileMatching(denoKVGuardPattern) != "" {
		return nil
	}
	return []string{file + " calls Deno.openKv, which will throw, because Perigee has no Deno KV: keep the data in a bucket or a SQL database (docs/data/storage.md)"}
}

func (p *Program) ownFileMatching(pattern *regexp.Regexp) string {
	for _, file := range slices.Sorted(maps.Keys(p.OwnCode)) {
		if pattern.Match(p.OwnCode[file]) {
			return file
		}
	}
	return ""
}

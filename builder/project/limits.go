package project

import (
	"regexp"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
)

// maxRaisedMemory is all that WebAssembly can address.
const maxRaisedMemory = 4 * perigee.GiB

// raiseLimits applies the timeout and the memory that another platform's file declares, unless they are lower or perigee.toml
// has its own. Waiting stays free, so a declared timeout never ends a request that the default would let finish.
func (p *Project) raiseLimits(timeout time.Duration, memoryMiB int) {
	limits := &p.Manifest.Limits
	if perigee.Duration(timeout) > limits.Timeout && !p.isWritten("limits.timeout") {
		limits.Timeout = perigee.Duration(timeout)
		limits.RaisedTimeout = true
	}

	memory := perigee.Bytes(memoryMiB) * perigee.MiB
	if p.Manifest.Container == nil {
		memory = min(memory, maxRaisedMemory)
	}
	if !p.isWritten("limits.memory") {
		limits.Memory = max(limits.Memory, memory)
	}
}

// maxDurationPattern matches `export const maxDuration = 300` and the same key in `export const config`.
var maxDurationPattern = regexp.MustCompile(`\bexport const (?:maxDuration =|config\b[^}]*\bmaxDuration:) (\d+)`)

// applyVercelLimits applies the highest limits among a project's functions, which all run as one here.
func (p *Project) applyVercelLimits() {
	if p.Manifest.Container != nil || p.platform.HasWranglerConfig {
		return
	}

	_, keys, _ := p.readVercelFile() // detection has reported the error, if the file applies
	functions := yamlValue{keys["functions"]}
	for _, pattern := range functions.keys() {
		f := functions.get(pattern)
		p.raiseLimits(time.Duration(jsonInt(f.get("maxDuration")))*time.Second, jsonInt(f.get("memory")))
	}

	if p.jsRuntimeConfig.Vercel == nil {
		return
	}
	for _, file := range p.platform.Functions {
		if match := maxDurationPattern.FindSubmatch(p.readOptional(file)); match != nil {
			seconds, _ := strconv.Atoi(string(match[1])) // the pattern admits only digits
			p.raiseLimits(time.Duration(seconds)*time.Second, 0)
		}
	}
}

func jsonInt(v yamlValue) int {
	n, _ := v.value.(float64)
	return int(n)
}

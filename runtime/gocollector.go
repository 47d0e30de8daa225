package runtime

import (
	"bytes"
	"maps"
	"strconv"
)

// goProducerSection starts the custom section in which Go's linker names itself.
const goProducerSection = "\x09producers\x02\x08language\x01\x02Go"

const goMemoryLimitVariable = "GOMEMLIMIT"

// withGoMemoryLimit returns the environment of a revision, with a memory limit if it is a Go module that sets none. Go would
// otherwise let its heap reach twice the live data. The limit is soft, so a quarter remains for the time that a collection takes.
func withGoMemoryLimit(spec Spec, rec compileRecord) map[string]string {
	_, hasLimit := spec.Env[goMemoryLimitVariable]
	if hasLimit || rec.Report.ABI == ABIComponent || !bytes.Contains(spec.Wasm, []byte(goProducerSection)) {
		return spec.Env
	}

	heapBytes := int64(spec.Limits.Memory - rec.Report.MemoryMin)
	env := map[string]string{goMemoryLimitVariable: strconv.FormatInt(heapBytes/4*3, 10)}
	maps.Copy(env, spec.Env)
	return env
}

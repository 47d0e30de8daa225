package runtime

import (
	"fmt"
	"reflect"
	goruntime "runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/cpu"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// compilerFingerprint identifies everything that compiled code depends on. Code compiled for a different CPU model must not be
// used, even if it appears to run.
func compilerFingerprint(codeID string) string { return codeID + "+" + cpuFingerprint() }

// cpuFingerprint hashes the CPU features and the rewriter version. It is cached because every load needs it.
var cpuFingerprint = sync.OnceValue(func() string {
	h := digest.New()
	fmt.Fprintf(h, "%s %s %s rewriter %d", formatCPUFeatures(cpu.X86), formatCPUFeatures(cpu.ARM64), goruntime.GOARCH, wasmbin.RewriterVersion(goruntime.GOARCH))
	return digest.FromHash(h).Short()
})

// ignoredCPUFeatures are the fields that package cpu has gained since the fingerprint was defined. The compiler uses none of
// them, and a changed fingerprint makes every node compile all of its functions again after an upgrade.
var ignoredCPUFeatures = []string{"HasVPCLMULQDQ"}

// formatCPUFeatures formats a struct of package cpu as %v does, without ignoredCPUFeatures.
func formatCPUFeatures(features any) string {
	var values []string
	for field, value := range reflect.ValueOf(features).Fields() {
		if !slices.Contains(ignoredCPUFeatures, field.Name) {
			values = append(values, fmt.Sprint(value))
		}
	}
	return "{" + strings.Join(values, " ") + "}"
}

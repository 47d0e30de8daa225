package runtime

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/cpu"
)

func TestCPUFingerprintHasTheFeaturesOfEarlierReleases(t *testing.T) {
	padding := fmt.Sprint(cpu.CacheLinePad{})
	for _, tt := range []struct {
		features any
		count    int
	}{{cpu.X86, 50}, {cpu.ARM64, 27}} {
		got := strings.ReplaceAll(formatCPUFeatures(tt.features), "true", "false")
		if want := "{" + padding + strings.Repeat(" false", tt.count) + " " + padding + "}"; got != want {
			t.Errorf("the fingerprint has %d features, want %d: if package cpu has gained one that wazero does not use, add it to ignoredCPUFeatures",
				strings.Count(got, "false"), tt.count)
		}
	}
}

func TestCPUFingerprintDistinguishesFeatures(t *testing.T) {
	other := cpu.X86
	other.HasSSE41 = !other.HasSSE41
	if formatCPUFeatures(other) == formatCPUFeatures(cpu.X86) {
		t.Error("CPUs with and without SSE4.1 have the same fingerprint")
	}
}

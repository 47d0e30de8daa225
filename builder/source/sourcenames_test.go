package source

import (
	"strings"
	"testing"
)

func TestSourceMapHasFileNamesInsteadOfURLs(t *testing.T) {
	got, err := shiftSourceMap([]byte(`{"sources": ["my%20lib/w%C3%B6rt.ts", "100%.ts"]}`), 0)
	if err != nil || !strings.Contains(string(got), `["my lib/wört.ts","100%.ts"]`) {
		t.Errorf("got %s, error %v", got, err)
	}
}

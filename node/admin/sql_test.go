package admin

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestMissingSQLRouteNamesTheMissingFeature(t *testing.T) {
	for operation, want := range map[string]string{"history": "without undo points", "export": "without SQL databases"} {
		_, err := NewClient(answers{}, "old").SQL(t.Context(), http.MethodGet, "shop", "main", operation, nil, nil)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", operation, err)
		}
	}
}

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

func TestHelpDescribesEverySetting(t *testing.T) {
	help := func(args ...string) (string, int) {
		var out strings.Builder
		code := run(t.Context(), append([]string{"help", "settings"}, args...), strings.NewReader(""), &out, &out)
		return out.String(), code
	}

	index, _ := help()
	for _, key := range strict.Keys(configs.Node{}) {
		key, _, _ = strings.Cut(key, "[]")
		if key == "containers" { // its keys follow
			continue
		}
		if !slices.Contains(strings.Fields(index), key) {
			t.Errorf("the list of settings lacks %s", key)
		}
		if text, _ := help(key); !strings.HasPrefix(text, "# ") || !strings.Contains(text, "\n"+key+" = ") {
			t.Errorf("%s is described as %q", key, text)
		}
	}
	if text, code := help("nonsense"); code != 2 {
		t.Errorf("an unknown setting gives the status %d: %s", code, text)
	}
}

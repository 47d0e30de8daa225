package perigee

import (
	"strings"
	"testing"
)

func TestPreviewNamesAreValidUniqueAndStable(t *testing.T) {
	long := strings.Repeat("long-", 40)
	seen := map[string]string{}
	for _, of := range []string{"shop", strings.Repeat("s", 45), strings.Repeat("s", 46)} {
		for _, branch := range []string{"fix/a", "fix-a", "Fix-A", "fix_a", "fix--a", "修正", "追加", "-", long + "1", long + "2"} {
			name, err := Environment{Of: of, Name: PreviewEnvironment, Branch: branch}.FunctionName()
			if err != nil || !strings.HasPrefix(name, of+"-preview-") || seen[name] != "" {
				t.Errorf("branch %q: got %q, %v; that name belongs to %q", branch, name, err, seen[name])
			}
			seen[name] = branch
		}
	}
	// The name is part of a preview's URL, and nodes check it, so it must not change between releases.
	if name, _ := (Environment{Of: "shop", Name: PreviewEnvironment, Branch: "feature/cart"}).FunctionName(); name != "shop-preview-feature-cart-c39f4dfa" {
		t.Errorf("got %q", name)
	}
	if name, err := (Environment{Of: strings.Repeat("s", 47), Name: PreviewEnvironment, Branch: "a"}).FunctionName(); err == nil {
		t.Errorf("got %q, want an error for a name that is too long", name)
	}
}

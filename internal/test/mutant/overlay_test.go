package mutant

import (
	"maps"
	"testing"
)

func TestMutantIsBuiltWithItsTestAndThoseItMayNeed(t *testing.T) {
	const needed = "func TestMain(m *testing.M) {}\nfunc TestKept(t *testing.T) { run(\"-test.run=^TestChild$\") }\n"
	got := withoutOtherTests(map[string]string{
		"a_test.go": needed,
		"b_test.go": "func TestChild(t *testing.T) {}\nfunc TestKeptToo(t *testing.T) {}\nfunc FuzzParse(f *testing.F) {}\n",
	}, "TestKept")
	want := map[string]string{
		"a_test.go": needed,
		"b_test.go": "func TestChild(t *testing.T) {}\nfunc _(t *testing.T) {}\nfunc _(f *testing.F) {}\n",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

package source

import (
	"strings"
	"testing"
)

func TestScanOfScriptFindsEachRegexpLiteralOnceAndIgnoresDivisions(t *testing.T) {
	script := `const a = /[/"]+\/x/gi, half = width / 2 / 3; /* note */ // a/b/ c
function f(s) { return /^b$/.test(s.replace(/^b$/, "")); }`
	want := `return [["[/\"]+\\/x","gi"],["^b$",""]];`
	if got := string(patternList([]byte(script))); !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzPatternList(f *testing.F) {
	f.Add([]byte("x = /a/g;/"))
	f.Fuzz(func(t *testing.T, script []byte) {
		if list := patternList(script); strings.Count(string(list), "\n") != 2 {
			t.Errorf("the list is not one line: %q", list)
		}
	})
}

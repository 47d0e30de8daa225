package workflow

import (
	"fmt"
	"strings"
	"testing"
)

var previews = map[string]string{
	``:                           ``,
	`1{"b":"<p>","a":1}`:         `{"b":"<p>","a":1}`,
	`2["undefined","undefined"]`: ``,
	`2["Object",[["b",["Date","86400000"]],["gone",["undefined","undefined"]],["a",["bigint","12"]]]]`: `{"b":"1970-01-02T00:00:00.000Z","a":"12"}`,
	`2["Map",[["<",["Set",[1.5,["undefined","undefined"]]]]]]`:                                         `[["<",[1.5,null]]]`,
	`2["Array",[["Uint8Array","AQI="],["Object",[["x",true]]],["ref",2],["ref",0]]]`:                   `[["Uint8Array","AQI="],{"x":true},{"x":true},"[Circular]"]`,
	`2["Error",["RangeError","full"],[["code",7]],false]`:                                              `{"name":"RangeError","message":"full","code":7}`,
}

func TestStoredValuesAreShownAsJSON(t *testing.T) {
	for stored, want := range previews {
		if got := preview(stored); got != want {
			t.Errorf("%s is shown as %s, want %s", stored, got, want)
		}
	}
}

func TestPreviewOfRepeatedObjectsIsCut(t *testing.T) {
	const depth = 100 // each array has the next one twice
	stored := `["Array",[]]`
	for i := depth; i > 0; i-- {
		stored = fmt.Sprintf(`["Array",[%s,["ref",%d]]]`, stored, i)
	}
	if got := preview("2" + stored); len(got) != maxPreviewBytes+len("…") || !strings.HasSuffix(got, "…") {
		t.Errorf("got %d bytes", len(got))
	}
}

func FuzzPreview(f *testing.F) {
	for stored := range previews {
		f.Add(stored)
	}
	f.Add(`2[[],{}]`)
	f.Add(`2["Object",[1,[],["a",["ref",-1]],["b",["ref",1e99]]]]`)
	f.Fuzz(func(t *testing.T, stored string) {
		if got := preview(stored); len(got) > maxPreviewBytes+len("…") {
			t.Errorf("got %d bytes", len(got))
		}
	})
}

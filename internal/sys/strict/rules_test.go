package strict

import (
	"slices"
	"strings"
	"testing"
)

func TestUnknownAndUnsupportedKeysAreReportedWithFullPath(t *testing.T) {
	var document any
	text := `{"a": {"any": 1}, "new": 1, "empty": [{}], "list": [{"x": 1, "y": {"z": 1}}, {"auth": true}, {"auth": false}], "named": {"n": {"old": 0}}}`
	if err := DecodeJSONC("f", []byte(text), &document); err != nil {
		t.Fatal(err)
	}
	auth := Choice(func(value any) Rule {
		if value == false {
			return Accepted
		}
		return Rejected("is not supported")
	})
	warnings, err := CheckKeys("f", document, Table{"a b": Accepted, "list": Table{"x": Accepted, "auth": auth}, "named": Table{"*": Table{"old": Ignored("remove it")}}})
	if want := []string{"f: list[0].y, new are ignored: " + string(unknownKey), "f: named.n.old is ignored: remove it"}; !slices.Equal(warnings, want) {
		t.Errorf("got warnings %q, want %q", warnings, want)
	}
	if want := "f: list[1].auth is not supported"; err == nil || err.Error() != want {
		t.Errorf("got error %v, want %q", err, want)
	}
}

func TestDeepNestingIsRefused(t *testing.T) {
	brackets, dots := strings.Repeat("[", maxDepth+1), strings.Repeat("a.", maxDepth+1)
	for _, tt := range []struct {
		decode  func(string, []byte, any) error
		text    string
		tooDeep bool
	}{
		{DecodeJSONC, strings.Repeat("[", 900_000), true},
		{DecodeJSONC, `["\\", /*/ " */ // "` + "\n" + brackets, true},
		{DecodeJSONC, strings.Repeat("[", maxDepth) + strings.Repeat("]", maxDepth), false},
		{DecodeJSONC, `["\"` + brackets + `" /* ` + brackets + ` */, ` + strings.Repeat("[],", maxDepth) + "] // " + brackets, false},
		{DecodeThirdPartyTOML, dots + "a = 1", true},
		{DecodeThirdPartyTOML, "[" + dots + "a]", true},
		{DecodeThirdPartyTOML, "a = [{" + dots + "a = 1}]", true},
		{DecodeThirdPartyTOML, "a = " + brackets + strings.Repeat("]", maxDepth+1), true},
		{DecodeThirdPartyTOML, "a.b = '" + dots + brackets + "'", false},
	} {
		err := tt.decode("f", []byte(tt.text), new(any))
		if (err != nil) != tt.tooDeep || (err != nil && !strings.Contains(err.Error(), "levels deep")) {
			t.Errorf("%.40q: got error %v, want too deep: %v", tt.text, err, tt.tooDeep)
		}
	}
}

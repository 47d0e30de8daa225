package suggest

import (
	"os/exec"
	"strings"
	"testing"
)

func TestEachCommandOfAMessageGetsItsOwnFlags(t *testing.T) {
	flags := func(c Command) []string {
		switch {
		case c.Has("--context"):
			return nil
		case c.Undoes:
			return []string{"-u"}
		}
		return []string{"a b"}
	}
	for text, want := range map[string]string{
		"perigee ls":            "perigee 'a b' ls",
		"upgrade perigee there": "upgrade perigee there",
		"`perigee ls` or `perigee ls --context=x`":  "`perigee 'a b' ls` or `perigee ls --context=x`",
		"run: perigee ls, or use --context":         "run: perigee 'a b' ls, or use --context",
		"to undo it: perigee x && perigee y":        "to undo it: perigee -u x && perigee -u y",
		"to undo it: perigee x\nsee (perigee ls)\n": "to undo it: perigee -u x\nsee (perigee 'a b' ls)\n",
	} {
		if got := Complete(text, flags); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestShellReadsQuotedArgumentsUnchanged(t *testing.T) {
	for _, arg := range []string{"", "plain", "two words", "it's", "$HOME", "a&b", "*", "~", "#1", "a\nb", `back\slash`} {
		got, err := exec.Command("sh", "-c", "printf '[%s]' "+Quote(arg)).Output()
		if err != nil || string(got) != "["+arg+"]" {
			t.Errorf("%q became %q: %v", arg, got, err)
		}
	}
}

func FuzzCompleteOnlyAddsFlags(f *testing.F) {
	f.Add("to undo it: perigee rm a && perigee `perigee ")
	f.Fuzz(func(t *testing.T, text string) {
		got := Complete(text, func(Command) []string { return []string{"@"} })
		if strings.ReplaceAll(got, "@ ", "") != strings.ReplaceAll(text, "@ ", "") {
			t.Errorf("%q became %q", text, got)
		}
	})
}

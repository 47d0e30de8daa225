package command

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestParseSplitsLikeAShell(t *testing.T) {
	for line, want := range map[string]string{
		`python manage.py  migrate`:      `[["python" "manage.py" "migrate"]]`,
		`a 'b $c' "d \" \e" f\ g ''`:     `[["a" "b $c" "d \" \\e" "f g" ""]]`,
		"a x=1&&b \\\n c '&&' d#e --f=~": `[["a" "x=1"] ["b" "c" "&&" "d#e" "--f=~"]]`,
	} {
		if got, err := Parse(line); fmt.Sprintf("%q", got) != want {
			t.Errorf("%s: got %q, %v", line, got, err)
		}
	}
	for _, line := range []string{"", "a; b", "a | b", "a || b", "a &", "a &&", "a $B", `a "$B"`, "a `b`", "a > b", "a *.sql", "A=1 b", "a 'b", "a\nb", "a # b"} {
		if got, err := Parse(line); err == nil {
			t.Errorf("%q: got %q, want an error", line, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`a 'b c' "d'" && e\ f`)
	f.Fuzz(func(t *testing.T, line string) {
		commands, _ := Parse(line)
		for _, words := range commands {
			if again, err := Parse(Join(words)); err != nil || len(again) != 1 || !slices.Equal(again[0], words) {
				t.Errorf("%q became %q, %v", words, again, err)
			}
		}
	})
}

func TestSummaryOmitsArguments(t *testing.T) {
	for want, args := range map[string][]string{
		"python manage.py changepassword …": {"python", "manage.py", "changepassword", "ada"},
		"flask db upgrade":                  {"flask", "db", "upgrade"},
		"node reset.js …":                   {"node", "reset.js", "hunter2"},
		"python -c …":                       {"python", "-c", "hunter2"},
	} {
		if got := Summary(args); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAlteredRequestIsRefused(t *testing.T) {
	_, key, _ := ed25519.GenerateKey(nil)
	signed, _ := (&Request{Node: "fra-1", ID: "a", Function: "shop", Args: []string{"migrate"}, Timeout: time.Minute}).Sign(key)
	if _, err := signed.Open(); err != nil {
		t.Fatal(err)
	}
	signed.Request = bytes.Replace(signed.Request, []byte("migrate"), []byte("destroy"), 1)
	if _, err := signed.Open(); err == nil {
		t.Error("the altered request was accepted")
	}
}

func TestFollowResumesWithoutAskingForASecondStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls []Cursor
		_, err := Follow(t.Context(), Cursor{Start: true}, func(_ context.Context, at Cursor) (Status, error) {
			if calls = append(calls, at); len(calls) == 2 {
				return Status{Next: 5}, nil
			}
			return Status{}, errors.New("connection lost")
		}, func(Status) {})
		if !errors.Is(err, ErrOutOfReach) || !slices.Equal(slices.Compact(calls), []Cursor{{Start: true}, {From: 5}}) {
			t.Errorf("got %v after the calls %v", err, slices.Compact(calls))
		}
	})
}

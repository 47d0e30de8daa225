package abi

import (
	"strings"
	"testing"
)

func TestExceptionsOnStandardErrorAreLoggedAsErrors(t *testing.T) {
	for output, want := range map[string]string{
		"slow query\n  details\nno Error: here":                                          "WWW",
		consoleErrorMark + "no stock\n  details\nretrying":                               "EEW",
		"TypeError: no cart\n    at total (shop.js:3:9)\nretrying":                       "EEW",
		"thrown: 42\nError while running request handler: broken\nStack:\n  f@a.js:1":    "EEEE",
		"Traceback (most recent call last):\n  File \"app.py\"\nshop.NoCart: 7\nnext":    "EEEW",
		"starting\npanic: it broke\ngoroutine 1 [running]:\nmain.handle()\n\tmain.go:12": "WEEEE",

		"panic: no\n\ngoroutine 7 [running]:\npanic({0x1, 0x2})\n\tpanic.go:3\ncreated by main.serve in goroutine 1\n\tmain.go:9\nslow query\n  details": "EEEEEEEWW",
		"fatal error: out of memory\n\nruntime stack:": "EEE",
	} {
		var report errorReport
		got := ""
		for line := range strings.SplitSeq(output, "\n") {
			got += report.level([]byte(line)).String()[:1]
		}
		if got != want {
			t.Errorf("%q: got the levels %s, want %s", output, got, want)
		}
	}
}

package traffic

import (
	"strings"
	"testing"
	"time"
)

func TestOnlyUncaughtExceptionsCount(t *testing.T) {
	const traceback = "Traceback (most recent call last):\n  File \"app.py\", line 3, in send\nKeyError: 'to'"
	for output, want := range map[string]string{
		"Uncaught (in waitUntil):\nTypeError: fetch failed\n    at send (app.js:3)\nError: handled": "Uncaught (in waitUntil): TypeError: fetch failed",
		"Uncaught (in a timer):\nError: wrong key abc":                                              "Uncaught (in a timer): Error: wrong key abc",
		"Promise rejected but never handled: abc\nError: handled":                                   "Promise rejected but never handled: abc",
		"Uncaught (in background work):\n" + traceback:                                              "Uncaught (in background work): KeyError: 'to'",
		"Exception in thread Thread-1 (send):\n" + traceback:                                        "Exception in thread Thread-1 (send): KeyError: 'to'",
		"Task exception was never retrieved\nfuture: <Task finished>\n" + traceback:                 "Task exception was never retrieved KeyError: 'to'",
		"TypeError: fetch failed\n    at send (app.js:3)":                                           "",
		"Uncaught (in waitUntil):\nAbortError: The client has disconnected":                         "",
		"Uncaught (in waitUntil):\nthrown: undefined":                                               "",
		traceback: "",
	} {
		log, now := UncaughtLog{}, time.Unix(1e9, 0)
		for text := range strings.SplitSeq(output, "\n") {
			log.Read(Line{Time: now, Function: "shop", Request: "a", Text: text})
			log.Read(Line{Time: now, Function: "shop", Request: "b", Text: "another request"})
		}
		if got := log.Counts(now)["shop"]; got.Text != want || (got.Slots[0] == 1) != (want != "") {
			t.Errorf("%q: got %+v", output, got)
		}
		if got := log.Counts(now.Add(FailureWindow)); len(got) > 0 || len(log) > 0 {
			t.Errorf("%q is never forgotten", output)
		}
	}
}

func TestUncaughtExceptionsWarnWhileTheyLast(t *testing.T) {
	start := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		exceptions              int
		interval, quiet, change time.Duration
		count                   uint64
		warning                 bool
	}{
		"enough":            {exceptions: 5, interval: time.Minute, count: 5, warning: true},
		"too few":           {exceptions: 4, interval: time.Minute},
		"too rare":          {exceptions: 20, interval: 80 * time.Second},
		"a burst":           {exceptions: 50, interval: 100 * time.Millisecond, count: 50},
		"two quiet minutes": {exceptions: 9, interval: 10 * time.Second, quiet: 2 * time.Minute},
		"a useless change":  {exceptions: 9, interval: 10 * time.Second, change: 85 * time.Second, count: 9, warning: true},
		"a fix":             {exceptions: 9, interval: 10 * time.Second, change: 91 * time.Second},
	} {
		log, now := UncaughtLog{}, start
		for range c.exceptions {
			now = now.Add(c.interval)
			log.Add(Line{Time: now, Function: "shop"})
		}
		got := log.Counts(now.Add(c.quiet))["shop"]
		if count, warning := got.Judge(start.Add(c.change)); count != c.count || warning != c.warning {
			t.Errorf("%s: got %d, %v", name, count, warning)
		}
	}
}

func TestFailedDeliveriesAreAtMostAHint(t *testing.T) {
	log, now := UncaughtLog{}, time.Unix(1e9, 0)
	for range 40 {
		now = now.Add(5 * time.Second)
		for _, text := range []string{"Uncaught (in a queue trigger):", "Error: 429"} {
			log.Read(Line{Time: now, Function: "mailer", Text: text})
		}
		log.Add(Line{Time: now, Function: "shop", Retried: true})
		log.Add(Line{Time: now, Function: "shop"})
	}

	for function, want := range map[string]bool{"mailer": false, "shop": true} {
		var all Uncaught
		all.Merge(log.Counts(now)[function])
		if count, warning := all.Judge(time.Time{}); count < 40 || warning != want {
			t.Errorf("%s: got %d, %v", function, count, warning)
		}
	}
}

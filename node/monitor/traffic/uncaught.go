package traffic

import (
	"slices"
	"strings"
	"time"
)

const (
	// MinUncaught is the number of uncaught exceptions in the FailureWindow that are worth reporting.
	MinUncaught = 5
	// maxReportTime is how long after its heading the rest of a report can arrive.
	maxReportTime = 5 * time.Second
)

// Uncaught counts the exceptions of a function that no visitor's response reveals. Nodes exchange it as JSON.
type Uncaught struct {
	Slots   [numSlots]uint32 `json:"slots"`            // the slot in progress comes first
	Retried [numSlots]uint32 `json:"retried,omitzero"` // those of Slots that failed the delivery of a message

	// The latest one
	Last   time.Time `json:"last"`
	Text   string    `json:"text,omitempty"` // "" if it must stay within a residency or a jurisdiction
	Within string    `json:"-"`              // the jurisdiction of its Durable Object
}

// Merge adds the counts of another node. The latest text that may be shown is kept.
func (u *Uncaught) Merge(other Uncaught) {
	u.Slots = sumOfSlots(u.Slots, other.Slots)
	u.Retried = sumOfSlots(u.Retried, other.Retried)
	isLater := other.Last.After(u.Last)
	if isLater {
		u.Last = other.Last
	}
	if u.Text == "" || (isLater && other.Text != "") {
		u.Text = other.Text
	}
}

// Judge returns the number of exceptions, or 0 if they are too few or have ended. A short burst deserves no warning. Neither
// does a failed delivery, because its retry may succeed: the queue reports the messages that keep failing.
func (u *Uncaught) Judge(lastChange time.Time) (count uint64, warning bool) {
	count, _ = judgeSlots(u.Slots)
	if count == 0 || u.Last.Before(lastChange) {
		return 0, false
	}

	final := u.Slots
	for i, n := range u.Retried {
		final[i] -= min(n, final[i])
	}
	_, warning = judgeSlots(final)
	return count, warning
}

func judgeSlots(counts [numSlots]uint32) (count uint64, isLasting bool) {
	slots, isRecent := 0, false
	for i, n := range counts {
		if n > 0 {
			count += uint64(n)
			slots++
			isRecent = isRecent || i < maxQuietSlots
		}
	}
	if count < MinUncaught || !isRecent {
		return 0, false
	}
	return count, slots >= minSlots
}

// Line is a line of a guest's standard error.
type Line struct {
	Time              time.Time
	Function, Request string
	Text              string
	Within            string // see Uncaught
	Retried           bool   // see Uncaught
}

// UncaughtLog holds the uncaught exceptions of one node, by function. The caller provides the locking.
//
// No ABI can report such an exception, and the log does not say whether the program has handled an error. So the language
// runtimes print a heading, such as "Uncaught (in waitUntil):", before the exception.
type UncaughtLog map[string]*uncaughtEntry

type uncaughtEntry struct {
	Uncaught
	slot int64 // the number of Slots[0]

	heading Line // of a report whose exception is yet to come, or zero
}

// batchHeading begins the report of a JavaScript consumer, which responds to a batch with the messages to retry.
const batchHeading = "Uncaught (in a queue trigger):"

// headings begin the report of an uncaught exception. A completeReport needs no further line.
var (
	headings = []string{
		"Uncaught (in ",
		"Exception in thread ", "Exception in callback ", "Task exception was never retrieved", // Python, also in a container
	}
	completeReports = []string{
		"Promise rejected but never handled: ", // the JavaScript engine, at the end of a request
		"the work of waitUntil was canceled",   // V8
		`Exception in thread "`,                // Java
	}
	// beforeException are the lines between a heading and the exception, in Python.
	beforeException = []string{" ", "Traceback (", "future: ", "handle: "}
	// disconnects are the errors of work that was writing a response when its client left, as at the stop button of a chat.
	// workerd cancels the stream without a reason.
	disconnects = []string{"client has disconnected", "): thrown: undefined"}
)

func hasAnyPrefix(s string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(s, prefix) })
}

// Read counts the exception whose report a line completes.
func (t UncaughtLog) Read(l Line) {
	switch e := t[l.Function]; {
	case hasAnyPrefix(l.Text, completeReports):
	case hasAnyPrefix(strings.TrimPrefix(l.Text, "ERROR:asyncio:"), headings): // the prefix of logging.basicConfig
		t.entry(l.Function).heading = l
		return
	case e != nil && e.isCompletedBy(l):
		l.Text, l.Retried = e.heading.Text+" "+l.Text, e.heading.Text == batchHeading
		e.heading = Line{}
	default:
		return
	}

	if !slices.ContainsFunc(disconnects, func(text string) bool { return strings.Contains(l.Text, text) }) {
		t.Add(l)
	}
}

func (e *uncaughtEntry) isCompletedBy(l Line) bool {
	h := &e.heading
	follows := h.Request == l.Request && h.Within == l.Within && l.Time.Sub(h.Time) < maxReportTime
	return follows && (!hasAnyPrefix(l.Text, beforeException) || strings.Contains(l.Text, "ExceptionGroup: "))
}

// Add counts an exception whose whole text is known.
func (t UncaughtLog) Add(l Line) {
	e := t.entry(l.Function)
	e.advanceTo(l.Time)
	e.Slots[e.slot-slotOf(l.Time)]++
	if l.Retried {
		e.Retried[e.slot-slotOf(l.Time)]++
	}
	e.Last, e.Text, e.Within = l.Time, l.Text, l.Within
}

func (e *uncaughtEntry) advanceTo(now time.Time) {
	advance(e.Retried[:], e.slot, slotOf(now))
	e.slot = advance(e.Slots[:], e.slot, slotOf(now))
}

func (t UncaughtLog) entry(function string) *uncaughtEntry {
	if t[function] == nil {
		t[function] = &uncaughtEntry{}
	}
	return t[function]
}

// Counts returns the functions that had exceptions in the FailureWindow, and forgets the others.
func (t UncaughtLog) Counts(now time.Time) map[string]Uncaught {
	counts := map[string]Uncaught{}
	for function, e := range t {
		e.advanceTo(now)
		if e.Slots == [numSlots]uint32{} {
			delete(t, function)
		} else {
			counts[function] = e.Uncaught
		}
	}
	return counts
}

package abi

import (
	"bytes"
	"log/slog"
	"regexp"
)

// errorReport tracks the exception or crash report that a guest is writing to standard error. No ABI marks such a
// report, and its lines are logged before the response is known, so it is recognized by its text.
type errorReport uint8

const (
	noReport    errorReport = iota
	inStack                 // continues with indented lines
	inTraceback             // Python: continues with indented lines, and ends with the exception
	inPanic                 // Go: continues with the stacks of goroutines, and the guest may have recovered
	inCrash                 // Go and Rust: continues until the guest exits
)

// exceptionStart matches the first line of an exception in JavaScript, Java and Python.
var exceptionStart = regexp.MustCompile(`^(thrown: |Error while running |Uncaught |[\w.]*(Error|Exception)( \[\w+\])?(:|$))`)

// goStackLine matches the lines of a Go panic that are not indented, apart from the heading of a goroutine.
var goStackLine = regexp.MustCompile(`^(\S+\(.*\)|created by .+|\[signal .+|\.\.\..+ elided\.\.\.|)$`)

// consoleErrorMark begins the output of console.error, which shares its stream with console.warn. It is a color code without an
// effect, so nodes that do not know it remove it too.
const consoleErrorMark = "\x1b[31;0m"

// level returns the level of the next line of standard error: ERROR within a report, and otherwise WARN.
func (r *errorReport) level(line []byte) slog.Level {
	starts := func(prefix string) bool { return bytes.HasPrefix(line, []byte(prefix)) }

	continuesReport := func() bool {
		indented := starts(" ") || starts("\t")
		return indented || starts("caused by ") || starts("Stack:")
	}

	switch {
	case *r == inCrash, starts("fatal error: "), starts("thread '") && bytes.Contains(line, []byte("panicked at")):
		*r = inCrash
	case starts("panic: "), starts("goroutine ") && bytes.HasSuffix(line, []byte("]:")):
		*r = inPanic
	case *r == inPanic && goStackLine.Match(line):
	case starts("Traceback (most recent call last):"):
		*r = inTraceback
	case *r != noReport && continuesReport():
	case *r == inTraceback, starts(consoleErrorMark), exceptionStart.Match(line):
		*r = inStack
	default:
		*r = noReport
		return slog.LevelWarn
	}
	return slog.LevelError
}

package display

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Millis formats a duration in milliseconds with one decimal, or as "-" if it is zero.
func Millis(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
}

// MillisRounded formats a duration in milliseconds, or as "-" if it is zero.
func MillisRounded(d time.Duration) string {
	switch ms := float64(d) / float64(time.Millisecond); {
	case d == 0:
		return "-"
	case ms < 9.95:
		return fmt.Sprintf("%.1f ms", ms)
	default:
		return fmt.Sprintf("%.0f ms", ms)
	}
}

// Age formats the time since t.
func Age(t time.Time) string { return Duration(max(0, time.Since(t))) }

// Duration formats a duration in its largest unit.
func Duration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// Elapsed is like Duration, but has enough digits for the time that a piece of work took.
func Elapsed(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%dms", max(d, 0).Milliseconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	return Duration(d)
}

// Span formats the time between two moments. A zero end stands for now.
func Span(start, end time.Time) string { return Elapsed(cmp.Or(end, time.Now()).Sub(start)) }

// Size formats a byte count with a binary unit.
func Size(b perigee.Bytes) string {
	switch {
	case b < perigee.KiB:
		return fmt.Sprintf("%d B", int64(b))
	case b < perigee.MiB:
		return fmt.Sprintf("%.1f KiB", float64(b)/float64(perigee.KiB))
	}
	return fmt.Sprintf("%.1f MiB", float64(b)/float64(perigee.MiB))
}

// Plural formats a number with its noun, such as "1 node" or "2 nodes".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// List joins names with commas.
func List[T ~string](list []T) string {
	s := make([]string, len(list))
	for i, x := range list {
		s[i] = string(x)
	}
	return strings.Join(s, ", ")
}

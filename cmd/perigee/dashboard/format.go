package dashboard

import (
	"encoding/json"
	"fmt"
	"html/template"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/node/admin"
)

// health is a condition as pages show it. The values are also CSS classes.
type health string

const (
	good    health = "good"
	neutral health = "neutral"
	warning health = "warning"
	bad     health = "bad"
)

// rank orders conditions from good to bad.
func (h health) rank() int { return map[health]int{neutral: 1, warning: 2, bad: 3}[h] }

// badge is a condition with its label.
type badge struct {
	Health health
	Text   string
}

func templateFuncs() template.FuncMap {
	return template.FuncMap{
		"ago": formatAgo, "bytes": formatBytes, "count": formatCount, "ms": formatMillis, "percent": formatPercent, "plural": plural,
		"rate": formatRate, "statusHealth": statusHealth, "errorHealth": errorHealth, "join": join, "sentence": sentence, "runBadge": runBadge, "splitBadge": splitBadge,
		"splitFailing": splitFailing, "parts": partBars, "workflowBadge": workflowBadge, "elapsed": display.Span,
		"shorten": truncate.WithEllipsis, "instancePath": instancePath,
		"clock":     func(t time.Time) string { return t.Local().Format(time.TimeOnly) },
		"moment":    formatMoment,
		"timestamp": func(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") },
		"duration":  func(d any) string { return formatMillis(toFloat(d) / 1e6) },
		"badge":     func(h health, text any) badge { return badge{h, fmt.Sprint(text)} },
		"list":      func(items ...any) []any { return items },
		"backquoted": func(text string) []string { // the odd elements were in backquotes
			return strings.Split(text, "`")
		},
		"errorRate": func(s admin.TrafficStats) float64 { return s.ErrorRate() },
		"odd":       func(i int) bool { return i%2 == 1 },
		"json": func(v any) (string, error) {
			b, err := json.Marshal(v)
			return string(b), err
		},
	}
}

// toFloat converts the numeric types that templates pass.
func toFloat(n any) float64 {
	switch n := n.(type) {
	case int:
		return float64(n)
	case int32:
		return float64(n)
	case int64:
		return float64(n)
	case uint64:
		return float64(n)
	case float64:
		return n
	case time.Duration:
		return float64(n)
	case perigee.Duration:
		return float64(n)
	case perigee.Bytes:
		return float64(n)
	}
	return math.NaN()
}

// formatNumber rounds to about three digits. It never rounds a positive number to zero.
func formatNumber(x float64) string {
	switch {
	case x == 0:
		return "0"
	case x < 0.01:
		return "<0.01"
	case x < 0.995:
		return strconv.FormatFloat(x, 'f', 2, 64)
	case x < 9.95:
		return strconv.FormatFloat(x, 'f', 1, 64)
	}
	return strconv.FormatFloat(x, 'f', 0, 64)
}

// formatCount formats a number such as 987, 12.3k or 4.5M.
func formatCount(n any) string {
	x := toFloat(n)
	if x < 1000 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	units := "kMGTPE"
	for x /= 1000; x >= 999.95; x /= 1000 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f%c", x, units[0])
}

func formatRate(perSecond float64) string {
	if perSecond >= 1000 {
		return formatCount(perSecond) + "/s"
	}
	return formatNumber(perSecond) + "/s"
}

func formatMillis(ms float64) string {
	if ms >= 999.5 {
		return formatNumber(ms/1000) + " s"
	}
	return formatNumber(ms) + " ms"
}

// formatPercent formats a fraction. Only a whole is shown as 100%.
func formatPercent(fraction float64) string {
	if fraction >= 0.995 && fraction < 1 {
		return ">99%"
	}
	return formatNumber(100*fraction) + "%"
}

func formatBytes(n any) string {
	x, units := toFloat(n), []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	if x < 1024 {
		return fmt.Sprintf("%.0f B", x)
	}
	for ; x >= 1024; x /= 1024 {
		units = units[1:]
	}
	return formatNumber(x) + " " + units[0]
}

// formatAgo formats a time relative to now, such as "5 min ago" or "in 3 days".
func formatAgo(t time.Time) string {
	d := time.Since(t)
	var text string
	switch abs := d.Abs(); {
	case abs < time.Minute && d > -time.Second:
		return "just now"
	case abs < time.Minute:
		text = "under a minute"
	case abs < time.Hour:
		text = fmt.Sprintf("%d min", abs/time.Minute)
	case abs < 48*time.Hour:
		text = fmt.Sprintf("%d h", abs/time.Hour)
	default:
		text = fmt.Sprintf("%d days", abs/(24*time.Hour))
	}
	if d < 0 {
		return "in " + text
	}
	return text + " ago"
}

func plural(n any, noun string) string {
	if toFloat(n) != 1 {
		noun += "s"
	}
	return formatCount(n) + " " + noun
}

// join joins a slice of names, which contain no spaces, with commas.
func join(names any) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(names), "[]"), " ", ", ")
}

// sentence capitalizes the first letter of a text that does not start with a name.
func sentence(text string) string {
	if text == "" || text[0] < 'a' || text[0] > 'z' {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// statusHealth classifies an HTTP status.
func statusHealth(status int) health {
	switch {
	case status >= 500:
		return bad
	case status >= 400:
		return warning
	}
	return good
}

// errorHealth classifies a share of 5xx responses.
func errorHealth(fraction float64) health {
	switch {
	case fraction >= 0.05:
		return bad
	case fraction >= 0.01:
		return warning
	}
	return good
}

// flag returns a command-line flag with a leading space, or "" if the value is empty.
func flag(name, value string) string {
	if value == "" {
		return ""
	}
	return " --" + name + " " + suggest.Quote(value)
}

// formatMoment omits today's date.
func formatMoment(t time.Time) string {
	return strings.TrimPrefix(t.Local().Format(time.DateTime), time.Now().Format(time.DateOnly)+" ")
}

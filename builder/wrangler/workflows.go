package wrangler

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// workflowExport is the value of Export.Type for a Workflow.
const workflowExport = "workflow"

// WorkflowSettings are the keys that a Workflow has both as a binding and as an export.
type WorkflowSettings struct {
	Name         string
	Jurisdiction string
	Schedules    any // one cron expression, or a list
	Concurrency  any
	Limits       struct{ Steps int }
	Retention    struct {
		Success any `json:"success_retention"` // see Duration
		Error   any `json:"error_retention"`
	} `json:"default_retention"`
}

// Workflow is an entry of workflows, or one of exports, which has no Binding.
type Workflow struct {
	WorkflowSettings
	Binding string
	Class   string `json:"class_name"`
	Script  string `json:"script_name"`
}

// Crons returns the expressions of Schedules.
func (s WorkflowSettings) Crons() []string { return strict.TextsOf(s.Schedules) }

// addExportedWorkflows appends the Workflows under exports to those with bindings.
func (c *Config) addExportedWorkflows() {
	for _, class := range slices.Sorted(maps.Keys(c.Exports)) {
		if e := c.Exports[class]; e.Type == workflowExport {
			c.Workflows = append(c.Workflows, Workflow{WorkflowSettings: e.WorkflowSettings, Class: class})
		}
	}
}

var durationPattern = regexp.MustCompile(`^(\d+(?:\.\d+)?)(?: +([a-z]+?)s?)?$`)

var durationUnits = map[string]time.Duration{
	"millisecond": time.Millisecond,
	"second":      time.Second,
	"minute":      time.Minute,
	"hour":        time.Hour,
	"day":         24 * time.Hour,
	"week":        7 * 24 * time.Hour,
	"month":       30 * 24 * time.Hour,
	"year":        8766 * time.Hour, // 365.25 days
}

// Duration converts a number of milliseconds, or a text such as "3 days". It returns 0 only for nil.
func Duration(value any) (time.Duration, error) {
	const longest = 100 * 8766 * time.Hour
	if value == nil {
		return 0, nil
	}
	if number, ok := value.(float64); ok {
		value = strconv.FormatFloat(number, 'f', -1, 64)
	}

	if parts := durationPattern.FindStringSubmatch(fmt.Sprint(value)); parts != nil {
		count, _ := strconv.ParseFloat(parts[1], 64) // the pattern admits only numbers
		if unit, ok := durationUnits[cmp.Or(parts[2], "millisecond")]; ok {
			return max(time.Millisecond, time.Duration(min(count*float64(unit), float64(longest)))), nil
		}
	}
	return 0, fmt.Errorf(`invalid duration %.40q: use milliseconds, or a text such as "3 days"`, fmt.Sprint(value))
}

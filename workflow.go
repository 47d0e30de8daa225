package perigee

import "strings"

// Workflow configures a class whose steps survive crashes and deploys. Each of its instances is a Durable Object of the class
// WorkflowClass(name), which the build adds to Manifest.Objects.
type Workflow struct {
	Class     string   `toml:"class" json:"class,omitempty"`         // the export that extends WorkflowEntrypoint
	Bindings  []string `toml:"bindings" json:"bindings,omitempty"`   // names of the Workflow in a JavaScript program's env
	Schedules []string `toml:"schedules" json:"schedules,omitempty"` // crontab expressions that each start an instance
	Steps     int      `toml:"steps" json:"steps,omitempty"`         // limit of the steps of an instance; 0 = 10,000

	SuccessRetention Duration `toml:"success_retention" json:"success_retention,omitempty"` // how long a complete or terminated instance is kept; 0 = 30 days
	ErrorRetention   Duration `toml:"error_retention" json:"error_retention,omitempty"`     // how long a failed instance is kept; 0 = 30 days

	Jurisdiction string `toml:"jurisdiction" json:"jurisdiction,omitempty"` // "eu" or "fedramp"; "" = none

	Function         string   `toml:"function" json:"function,omitempty"`                   // the function that implements the Workflow; "" = this one
	AllowedFunctions []string `toml:"allowed_functions" json:"allowed_functions,omitempty"` // other functions that may bind it; * is a wildcard
}

// ImplementsWorkflow reports whether the function runs a Workflow, and does not only bind those of others.
func (m *Manifest) ImplementsWorkflow() bool {
	for _, w := range m.Workflows {
		if w.Class != "" {
			return true
		}
	}
	return false
}

// workflowClassPrefix has a hyphen, so that no class of a program can begin with it.
const workflowClassPrefix = "workflow-"

// WorkflowClass returns the class of Durable Objects that holds a Workflow's instances. It is also their namespace.
func WorkflowClass(name string) string { return workflowClassPrefix + name }

// WorkflowOfClass is the inverse of WorkflowClass. It reports false for any other class or namespace.
func WorkflowOfClass(class string) (name string, ok bool) {
	return strings.CutPrefix(class, workflowClassPrefix)
}

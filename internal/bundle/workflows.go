package bundle

import (
	"maps"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

const maxWorkflowSteps = 25_000

var (
	workflowNamePattern = regexp.MustCompile(`^\w[\w-]{0,63}$`)
	exportNamePattern   = regexp.MustCompile(`^[A-Za-z_$][\w$]{0,99}$`)
)

// checkWorkflows checks the tables under [workflows]. The checks of their classes of Durable Objects cover the sharing.
func (c *manifestChecker) checkWorkflows(m *perigee.Manifest) {
	if len(m.Workflows) > 0 && !isJavaScriptSource(m) {
		c.addProblem("workflows", "only JavaScript and TypeScript can implement or start Workflows: call a JavaScript function that has them")
		return
	}

	for _, name := range slices.Sorted(maps.Keys(m.Workflows)) {
		key, w := "workflows."+name, m.Workflows[name]
		if !workflowNamePattern.MatchString(name) {
			c.addProblem(key, "%s is not a valid name: use up to 64 letters, digits, hyphens and underscores", quote(name))
		}
		for _, binding := range w.Bindings {
			if len(binding) > maxStoreLabel || !bindingNamePattern.MatchString(binding) {
				c.addProblem(key+".bindings", "%s is not a valid name: use letters, digits and underscores, as in ORDERS", quote(binding))
			}
		}
		c.checkEmptyOrOneOf(key+".jurisdiction", w.Jurisdiction, "eu", "fedramp")

		hasOwnerKeys := w.Class != "" || len(w.Schedules) > 0 || w.Steps != 0 || w.SuccessRetention != 0 || w.ErrorRetention != 0
		if w.Function == "" {
			c.checkOwnWorkflow(key, w)
		} else if hasOwnerKeys {
			c.addProblem(key, "only the owner sets class, schedules, steps and the retention: move them to the manifest of %s", quote(w.Function))
		}
	}
}

func (c *manifestChecker) checkOwnWorkflow(key string, w perigee.Workflow) {
	if !exportNamePattern.MatchString(w.Class) {
		c.addProblem(key+".class", "%s is not a valid class name: use the name of the export that extends WorkflowEntrypoint", quote(w.Class))
	}
	if w.Steps < 0 || w.Steps > maxWorkflowSteps {
		c.addProblem(key+".steps", "%d is not between 1 and %d: let an instance start another one to do more", w.Steps, maxWorkflowSteps)
	}
	if w.SuccessRetention < 0 || w.ErrorRetention < 0 {
		c.addProblem(key, `the retention is negative: use a duration such as "7d"`)
	}
	for _, expression := range w.Schedules {
		if _, err := schedule.Parse(&perigee.Trigger{Cron: expression}); err != nil {
			c.addProblem(key+".schedules", "%v", err)
		}
	}
}

// isolateWorkflows returns the Workflows of an environment. Their schedules and owners follow the rules for triggers and classes.
func isolateWorkflows(production map[string]perigee.Workflow, e perigee.Environment, keepsSchedules bool) map[string]perigee.Workflow {
	workflows := maps.Clone(production)
	for name, w := range workflows {
		s := manifest.Store{Kind: manifest.Objects, Owner: w.Function, Allowed: w.AllowedFunctions}
		isolateStore(&s, e)
		w.Function, w.AllowedFunctions = s.Owner, s.Allowed
		if !keepsSchedules {
			w.Schedules = nil
		}
		workflows[name] = w
	}
	return workflows
}

package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// workflowConfig describes a Workflow to the program.
type workflowConfig struct {
	Class                  string `json:"className,omitempty"` // "" if another function implements it
	Jurisdiction           string `json:"jurisdiction,omitempty"`
	Steps                  int    `json:"steps,omitempty"`
	SuccessRetentionMillis int64  `json:"successRetention,omitempty"`
	ErrorRetentionMillis   int64  `json:"errorRetention,omitempty"`
}

// applyWranglerWorkflows declares the Workflows. The tables of perigee.toml add to them and take precedence.
func (p *Project) applyWranglerWorkflows(c *wrangler.Config) error {
	p.Manifest.Workflows = maps.Clone(p.Manifest.Workflows)

	var errs []error
	for _, w := range c.Workflows {
		if p.ignoresWorkflow(c, w) {
			continue
		}
		if err := p.addWranglerWorkflow(c, w); err != nil {
			errs = append(errs, fmt.Errorf("the Workflow %s: %w", cmp.Or(w.Name, w.Binding, w.Class), err))
		}
	}
	return errors.Join(errs...)
}

// ignoresWorkflow reports whether the project ignores or supplies a binding. An export is ignored by its own name, or together
// with all of its bindings.
func (p *Project) ignoresWorkflow(c *wrangler.Config, w wrangler.Workflow) bool {
	tolerated := p.toleratedBindings()
	if w.Binding != "" {
		return slices.Contains(tolerated, w.Binding)
	}

	bindings := slices.DeleteFunc(slices.Clone(c.Workflows), func(b wrangler.Workflow) bool { return b.Binding == "" || b.Class != w.Class })
	isUsed := func(b wrangler.Workflow) bool { return !slices.Contains(tolerated, b.Binding) }
	if len(bindings) > 0 && !slices.ContainsFunc(bindings, isUsed) {
		if w.Schedules != nil && !slices.Contains(p.Manifest.Wrangler.Ignore, w.Class) {
			p.warn("%s: exports: %s will not run on its schedule, because perigee.toml ignores or supplies its binding %s", c.File, w.Class, bindings[0].Binding)
		}
		return true
	}
	return slices.Contains(p.Manifest.Wrangler.Ignore, w.Class)
}

func (p *Project) addWranglerWorkflow(c *wrangler.Config, from wrangler.Workflow) error {
	m := p.Manifest
	switch {
	case from.Name == "" || from.Class == "":
		return errors.New("it needs a name and a class_name")
	case from.Concurrency != nil:
		return errors.New("concurrency is not supported: remove the key, and start the instances from a queue with max_concurrency if they must not all run at once")
	}

	w, isDeclared := m.Workflows[from.Name]
	if from.Binding != "" && !slices.Contains(w.Bindings, from.Binding) {
		w.Bindings = append(slices.Clip(w.Bindings), from.Binding)
	}
	w.Jurisdiction = cmp.Or(w.Jurisdiction, from.Jurisdiction)

	var err error
	if from.Script == "" || from.Script == c.Name {
		err = p.applyWorkflowSettings(&w, from)
	} else if isDeclared && w.Class != "" {
		err = fmt.Errorf("both this Worker and %s have a Workflow with that name: rename one of them", from.Script)
	} else if !foreignNamePattern.MatchString(from.Script) {
		err = fmt.Errorf("invalid script_name %q: %s", from.Script, foreignNameAdvice)
	} else {
		w.Function = p.scriptFunction(from.Script)
	}

	if m.Workflows == nil {
		m.Workflows = map[string]perigee.Workflow{}
	}
	m.Workflows[from.Name] = w
	return err
}

func (p *Project) applyWorkflowSettings(w *perigee.Workflow, from wrangler.Workflow) error {
	if w.Class != "" && w.Class != from.Class {
		return fmt.Errorf("it has the two classes %s and %s: give each its own name", w.Class, from.Class)
	}
	success, errSuccess := wrangler.Duration(from.Retention.Success)
	failure, errFailure := wrangler.Duration(from.Retention.Error)
	if err := cmp.Or(errSuccess, errFailure); err != nil {
		return fmt.Errorf("default_retention: %w", err)
	}

	w.Class = from.Class
	w.Steps = cmp.Or(w.Steps, from.Limits.Steps)
	w.SuccessRetention = cmp.Or(w.SuccessRetention, perigee.Duration(success))
	w.ErrorRetention = cmp.Or(w.ErrorRetention, perigee.Duration(failure))
	if w.Schedules == nil && !p.options.Environment.IsPreview() && p.inherits(bundle.InheritTriggers) {
		for _, expression := range from.Crons() {
			w.Schedules = append(w.Schedules, crontabFromQuartz(expression))
			p.jsRuntimeConfig.writtenCrons = append(p.jsRuntimeConfig.writtenCrons, expression)
		}
	}
	return nil
}

// bindWorkflows gives each Workflow its class of Durable Objects, its bindings and its triggers.
func (p *Project) bindWorkflows() error {
	m, config := p.Manifest, &p.jsRuntimeConfig
	if len(m.Workflows) == 0 {
		return nil
	}

	objects := map[string]perigee.ObjectClass{}
	maps.Copy(objects, m.Objects)
	m.Objects, config.Workflows = objects, map[string]workflowConfig{}
	for _, name := range slices.Sorted(maps.Keys(m.Workflows)) {
		w := m.Workflows[name]
		class := objects[perigee.WorkflowClass(name)] // perigee.toml may limit its size or history
		class.Function, class.AllowedFunctions = w.Function, w.AllowedFunctions
		objects[perigee.WorkflowClass(name)] = class
		config.Workflows[name] = workflowConfig{
			Class:                  w.Class,
			Jurisdiction:           w.Jurisdiction,
			Steps:                  w.Steps,
			SuccessRetentionMillis: time.Duration(w.SuccessRetention).Milliseconds(),
			ErrorRetentionMillis:   time.Duration(w.ErrorRetention).Milliseconds(),
		}

		for _, variable := range w.Bindings {
			if p.hasVariable(variable) || p.bindingByName(variable).Name != "" {
				return fmt.Errorf("workflows: env.%s is already defined, so it cannot be a binding of the Workflow %s: rename one of them", variable, name)
			}
			config.Bindings = append(config.Bindings, binding{Name: variable, Type: bindWorkflow, Resource: name})
		}

		for i, expression := range w.Schedules {
			config.Triggers = append(config.Triggers, trigger{Name: config.asWritten(expression), Workflow: name, manifestIndex: len(m.On)})
			m.On = append(slices.Clip(m.On), perigee.Trigger{Cron: expression, Path: fmt.Sprintf("/workflows/%s/%d", name, i+1)})
		}
	}
	return nil
}

// exportedClasses returns the classes that the entry point must export.
func (p *Project) exportedClasses() (classes []string) {
	for _, class := range slices.Sorted(maps.Keys(p.jsRuntimeConfig.Namespaces)) {
		if name, ok := perigee.WorkflowOfClass(class); ok {
			class = p.Manifest.Workflows[name].Class
		}
		classes = append(classes, class)
	}
	return classes
}

func (p *Project) isWorkflowClass(class string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(p.Manifest.Workflows)), func(w perigee.Workflow) bool { return w.Class == class })
}

// asWritten returns the expression of the Wrangler file from which a crontab expression was converted. Programs compare with that.
func (c *runtimeConfig) asWritten(crontab string) string {
	for _, written := range c.writtenCrons {
		if crontabFromQuartz(written) == crontab {
			return written
		}
	}
	return crontab
}

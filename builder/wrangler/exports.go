package wrangler

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Export declares the role of an exported class.
type Export struct {
	Type      string
	State     string // of a class of Durable Objects; "" = created
	RenamedTo string `json:"renamed_to"`

	WorkflowSettings
}

// objectExport is the value of Export.Type for a class of Durable Objects.
const objectExport = "durable-object"

// ExportedClasses returns the sorted names under exports that concern Durable Objects.
func (c *Config) ExportedClasses() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.Exports)), func(name string) bool { return c.Exports[name].Type != objectExport })
}

// declaredClasses returns the classes under exports. That key has no history, and its authors may remove the entry of a
// rename after one deploy. So a class keeps the namespace that deployed has for it.
func (c *Config) declaredClasses(deployed map[string]string) ([]Class, error) {
	if len(c.Migrations) > 0 {
		return nil, errors.New("exports and migrations both declare Durable Objects, which Wrangler forbids too: remove one of the two")
	}

	var classes []Class
	renamedFrom := map[string]string{}
	for _, name := range c.ExportedClasses() {
		switch e := c.Exports[name]; e.State {
		case "", "created", "deleted":
			classes = append(classes, Class{Name: name, Deleted: e.State == "deleted"})
		case "renamed":
			if target := c.Exports[e.RenamedTo]; target.Type != objectExport || cmp.Or(target.State, "created") != "created" {
				return nil, fmt.Errorf("exports.%s: renamed_to is %q, but exports has no such class of Durable Objects: add it, or correct the name", name, e.RenamedTo)
			}
			if renamedFrom[e.RenamedTo] == "" || deployed[name] != "" {
				renamedFrom[e.RenamedTo] = name
			}
		default:
			return nil, fmt.Errorf("exports.%s: the state %q is not supported, because objects cannot move between functions: "+
				"bind the class in its original Worker with script_name, or remove the state to start empty", name, e.State)
		}
	}

	for i, class := range classes {
		earlier := renamedFrom[class.Name]
		classes[i].Namespace = cmp.Or(deployed[class.Name], deployed[earlier], earlier, class.Name)
	}

	for _, b := range c.DurableObjects.Bindings {
		state := c.Exports[b.Class].State
		isListed := slices.ContainsFunc(classes, func(class Class) bool { return class.Name == b.Class })
		switch {
		case !c.Implements(b):
		case state == "deleted" || state == "renamed":
			return nil, fmt.Errorf("durable_objects: the binding %s names the class %s, which exports has %s: correct or remove the binding", b.Name, b.Class, state)
		case !isListed:
			classes = append(classes, Class{Name: b.Class, Namespace: cmp.Or(deployed[b.Class], b.Class)})
		}
	}
	return classes, nil
}

package bundle

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

const (
	maxObjectClasses = 100
	minObjectSize    = perigee.MiB
)

var (
	// objectKeyPattern matches CLASS, FUNCTION.CLASS and CLASS~N (see manifest.FindClass).
	objectKeyPattern       = regexp.MustCompile(`^([a-z0-9-]{1,63}\.)?[A-Za-z_$][\w$]{0,99}(~\d{1,4})?$`)
	objectNamespacePattern = regexp.MustCompile(`^[\w$~-]{1,128}$`)
)

// checkObjects checks the tables under [objects].
func (c *manifestChecker) checkObjects(m *perigee.Manifest) {
	switch {
	case len(m.Objects) > maxObjectClasses:
		c.addProblem("objects", "there are %d classes: use at most %d, including deleted ones", len(m.Objects), maxObjectClasses)
		return
	case len(m.Objects) > 0 && !isJavaScriptSource(m):
		c.addProblem("objects", `only JavaScript and TypeScript can implement or call Durable Objects: use isolation = "single" with a database, or call a JavaScript function that has the objects`)
		return
	}

	classByNamespace, classByBinding := map[string]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(m.Objects)) {
		key, class := "objects."+name, m.Objects[name]
		workflow, hasPrefix := perigee.WorkflowOfClass(name)
		_, isWorkflow := m.Workflows[workflow]
		if (!hasPrefix || !isWorkflow) && !isObjectKey(name, class) {
			c.addProblem(key, "%s is not a valid class name: use the name of an export, in ASCII letters, digits and underscores", quote(name))
		}

		for _, binding := range class.Bindings {
			if len(binding) > maxStoreLabel || !bindingNamePattern.MatchString(binding) {
				c.addProblem(key+".bindings", "%s is not a valid name: use letters, digits and underscores, as in ROOMS", quote(binding))
			} else if other := classByBinding[binding]; other != "" {
				c.addProblem(key+".bindings", "the class %s already has the binding %s: choose another name", other, binding)
			}
			classByBinding[binding] = name
		}

		// The remaining keys apply only to the function that implements the class.
		if class.Function != "" {
			continue
		}

		namespace := cmp.Or(class.Namespace, name)
		if class.Namespace != "" && !objectNamespacePattern.MatchString(namespace) {
			c.addProblem(key+".namespace", "%s is not a valid namespace: use the name that the class had first", quote(namespace))
		} else if other := classByNamespace[namespace]; other != "" {
			c.addProblem(key, "the class %s has the namespace %s too: after a rename, keep only the table of the new name", other, quote(namespace))
		}
		classByNamespace[namespace] = name

		if class.Deleted && len(class.Bindings) > 0 {
			c.addProblem(key, "the class is deleted, but has the binding %s: remove the binding", quote(class.Bindings[0]))
		}
		if class.Size != 0 && class.Size < minObjectSize {
			c.addProblem(key+".size", "%s is too small: use %s or more", class.Size, minObjectSize)
		}
		c.checkHistory(key, class.History, class.HistorySize)
	}
}

func isJavaScriptSource(m *perigee.Manifest) bool {
	return m.Source != "" && !strings.HasSuffix(m.Source, ".py")
}

// isObjectKey reports whether name may be the key of class under [objects]. FUNCTION.CLASS is reserved for the classes
// of other functions, and CLASS~N for deleted ones.
func isObjectKey(name string, class perigee.ObjectClass) bool {
	parts := objectKeyPattern.FindStringSubmatch(name)
	if parts == nil {
		return false
	}

	hasFunction, hasNumber := parts[1] != "", parts[2] != ""
	if hasFunction && class.Function == "" {
		return false
	}
	return !hasNumber || class.Deleted
}

// checkObjectPlacement rejects a request to place objects that would have no effect.
func (c *manifestChecker) checkObjectPlacement(m *perigee.Manifest) {
	const key = "object_placement"
	c.checkEmptyOrOneOf(key, m.ObjectPlacement, perigee.ObjectsNearUsers, perigee.ObjectsAtPrimary)
	switch {
	case m.ObjectPlacement != perigee.ObjectsNearUsers:
	case m.Replication == perigee.ReplicationAsync:
		c.addProblem(key, `objects and tenants cannot move with replication = "async", because a failover could undo half of a move: remove one of the two keys`)
	case !m.UsesCells():
		c.addProblem(key, "the function implements no Durable Object class and has no database with many = true: remove this key, or set it in the function that does")
	}
}

// RequiredCounterpart is like Counterpart, but returns a name that is too long, which CheckManifest then reports.
func RequiredCounterpart(function string, e perigee.Environment) string {
	return cmp.Or(Counterpart(function, e), function+"-"+e.Name)
}

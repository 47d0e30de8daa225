package wrangler

import (
	"fmt"
	"slices"
)

// ObjectBinding is a binding to a class of Durable Objects.
type ObjectBinding struct {
	Name        string
	Class       string `json:"class_name"`
	Script      string `json:"script_name"` // the Worker that implements the class; "" = this one
	Environment string // Load has already added it to Script
}

// Migration is one step in the history of a Worker's classes.
type Migration struct {
	Tag           string
	NewClasses    []string                    `json:"new_classes"`
	NewSQLClasses []string                    `json:"new_sqlite_classes"`
	Renamed       []struct{ From, To string } `json:"renamed_classes"`
	Deleted       []string                    `json:"deleted_classes"`
}

// Class is a class that a migration has created, or that exports declares.
type Class struct {
	Name      string // its latest name
	Namespace string // its first name, with ~2, ~3 and so on if earlier classes began with that name too
	Deleted   bool
}

// Classes returns the Worker's classes of Durable Objects. deployed has the namespace of each class in the live revision.
func (c *Config) Classes(deployed map[string]string) ([]Class, error) {
	if len(c.ExportedClasses()) > 0 {
		return c.declaredClasses(deployed)
	}
	return c.replayMigrations()
}

// replayMigrations accepts a migration that refers to a class which none has created, because Wrangler lets authors
// remove the migrations that have been applied.
func (c *Config) replayMigrations() ([]Class, error) {
	var classes []Class
	created := map[string]int{}
	find := func(name string) int {
		return slices.IndexFunc(classes, func(c Class) bool { return c.Name == name && !c.Deleted })
	}
	create := func(name string) int {
		namespace := name
		created[name]++
		if created[name] > 1 {
			namespace = fmt.Sprintf("%s~%d", name, created[name])
		}
		classes = append(classes, Class{Name: name, Namespace: namespace})
		return len(classes) - 1
	}
	for _, m := range c.Migrations {
		// The classes that lose their names are found first, so that one step can reuse or swap names.
		leaving := slices.Clone(m.Deleted)
		for _, r := range m.Renamed {
			leaving = append(leaving, r.From)
		}
		indexes := make([]int, len(leaving))
		for i, name := range leaving {
			if indexes[i] = find(name); slices.Contains(leaving[:i], name) || (indexes[i] < 0 && created[name] > 0) {
				return nil, fmt.Errorf("migrations: %q deletes or renames the class %s, which no longer exists: correct the name", m.Tag, name)
			} else if indexes[i] < 0 {
				indexes[i] = create(name)
			}
		}
		for i, at := range indexes {
			if i < len(m.Deleted) {
				classes[at].Deleted = true
			} else {
				classes[at].Name = m.Renamed[i-len(m.Deleted)].To
			}
		}
		for _, name := range slices.Concat(m.NewClasses, m.NewSQLClasses) {
			create(name)
		}
		for i, class := range classes {
			if !class.Deleted && find(class.Name) != i {
				return nil, fmt.Errorf("migrations: after %q, two classes have the name %s: delete or rename the first one", m.Tag, class.Name)
			}
		}
	}
	for _, b := range c.DurableObjects.Bindings {
		if c.Implements(b) && find(b.Class) < 0 {
			if created[b.Class] > 0 || slices.ContainsFunc(classes, func(c Class) bool { return c.Name == b.Class }) {
				return nil, fmt.Errorf("durable_objects: the binding %s names the class %s, which a migration has deleted or renamed: correct or remove the binding", b.Name, b.Class)
			}
			create(b.Class)
		}
	}
	return classes, nil
}

// Implements reports whether a binding names a class of this Worker.
func (c *Config) Implements(b ObjectBinding) bool { return b.Script == "" || b.Script == c.Name }

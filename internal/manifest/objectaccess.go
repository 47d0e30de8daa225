package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

// These rules decide which Durable Objects a function may call, and which changes to its classes a deploy may
// make. It does no I/O.
//
// A key of Manifest.Objects is usually the name of a class. FUNCTION.CLASS tells apart classes of other functions, and
// CLASS~N a deleted class from a new one with its name.

// ObjectTarget is an object that a function may call.
type ObjectTarget struct {
	Function, Class, Namespace string
	ID                         objectid.ID
}

// ResolveObject returns the object with an ID in the class that has a key in the caller's manifest. It fails unless the class's
// owner consents.
func ResolveObject(v *perigee.View, caller *perigee.Manifest, key, id string) (ObjectTarget, error) {
	t, err := FindClass(v, caller, key)
	if err != nil {
		return t, err
	}
	t.ID, err = objectid.Parse(t.Namespace, id)
	return t, err
}

// CheckNewJurisdiction returns an error if the target's function cannot begin to keep objects in the jurisdiction of its ID.
// It must either reside there, or place each object by itself.
func CheckNewJurisdiction(v *perigee.View, caller *perigee.Manifest, t ObjectTarget) error {
	m, policy := caller, &caller.Placement // only while the function's first revision is being checked
	if owner := v.Desired.Functions[t.Function]; owner != nil {
		m = &owner.Live.Manifest
		policy = owner.Policy()
	}
	j := t.ID.Jurisdiction()
	if j == objectid.Anywhere || m.PlacesObjects() || ResidesIn(policy, j.Group(), v.Desired.Regions) {
		return nil
	}
	return fmt.Errorf("the jurisdiction %q is not available, because the objects or tenants of %s stay at its primary, which may be elsewhere: "+
		"set object_placement = %q or placement.residency = [%q] in its perigee.toml", j, t.Function, perigee.ObjectsNearUsers, j.Group())
}

// FindClass is ResolveObject without an ID.
func FindClass(v *perigee.View, caller *perigee.Manifest, key string) (ObjectTarget, error) {
	declared, ok := Objects.Named(caller, key)
	switch {
	case !ok || declared.Deleted:
		return ObjectTarget{}, fmt.Errorf("%s has no Durable Object class %.80q: declare it with [objects.CLASS] in perigee.toml", caller.Name, key)
	case declared.Owner == "":
		return ObjectTarget{Function: caller.Name, Class: key, Namespace: declared.Stored}, nil
	}
	_, own, refusal := FindOwner(v, caller, declared)
	if refusal != nil {
		return ObjectTarget{}, refusal
	}
	return ObjectTarget{Function: declared.Owner, Class: own.Name, Namespace: own.Stored}, nil
}

// ResidesIn reports whether a policy's residency keeps a function within a group of regions.
func ResidesIn(p *perigee.Policy, group string, regions *perigee.Regions) bool {
	return len(p.Residency) > 0 && !slices.ContainsFunc(p.Residency, func(place string) bool {
		return place != group && !slices.Contains(regions.Groups(perigee.Region(place)), group)
	})
}

func namespaceOf(key string, c perigee.ObjectClass) string { return cmp.Or(c.Namespace, key) }

// NamespaceOf returns the namespace of a class, and whether the manifest implements the class.
func NamespaceOf(m *perigee.Manifest, class string) (string, bool) {
	c, ok := m.Objects[class]
	if !ok || c.Deleted || c.Function != "" {
		return "", false
	}
	return namespaceOf(class, c), true
}

// ClassOf returns the class whose objects are stored in a namespace, and whether the manifest implements one.
func ClassOf(m *perigee.Manifest, namespace string) (string, bool) {
	for class := range m.Objects {
		if own, ok := NamespaceOf(m, class); ok && own == namespace {
			return class, true
		}
	}
	return "", false
}

// TenantsIn returns the declaration whose tenants' databases are stored in a namespace, if the manifest has one.
func TenantsIn(m *perigee.Manifest, namespace string) (perigee.Database, bool) {
	stored, isTenants := perigee.TenantsOfNamespace(namespace)
	d, _ := FindStored(m.SQL, stored)
	return d, isTenants && d.Many
}

// HistoryOf returns the history keys of the class or the tenants' databases in a namespace, and whether the manifest declares it.
func HistoryOf(m *perigee.Manifest, namespace string) (age perigee.Duration, size perigee.Bytes, declared bool) {
	if d, ok := TenantsIn(m, namespace); ok {
		return d.History, d.HistorySize, true
	}
	class, declared := ClassOf(m, namespace)
	return m.Objects[class].History, m.Objects[class].OwnHistorySize(), declared
}

// CheckKeepsTenants returns an error if a revision changes the key many of a database that an earlier one has.
func CheckKeepsTenants(earlier, next *perigee.Manifest) error {
	for _, name := range slices.Sorted(maps.Keys(next.SQL)) {
		is := next.SQL[name]
		was, existed := FindStored(earlier.SQL, StoredName(next.SQL, name))
		isOwn := was.Function == "" && is.Function == ""
		if existed && isOwn && was.Many != is.Many {
			return fmt.Errorf("the database %s has been deployed with many = %t, and changing that would hide its data: "+
				"declare a database with another name, and copy the data with `perigee sql export` and `perigee sql import`", name, was.Many)
		}
	}
	return nil
}

// DeletedNamespaces returns the sorted namespaces whose objects may be removed. A namespace that a manifest merely lacks
// is not among them.
func DeletedNamespaces(m *perigee.Manifest) (deleted []string) {
	for key, c := range m.Objects {
		if c.Deleted {
			deleted = append(deleted, namespaceOf(key, c))
		}
	}
	slices.Sort(deleted)
	return deleted
}

// CheckKeepsObjects returns an error if a revision that replaces the live one would lose its objects without saying so.
func CheckKeepsObjects(live, next *perigee.Manifest) error {
	for _, class := range slices.Sorted(maps.Keys(live.Objects)) {
		if _, isWorkflow := perigee.WorkflowOfClass(class); isWorkflow { // its instances wait for a revision that has it
			continue
		}
		namespace, implemented := NamespaceOf(live, class)
		if _, kept := ClassOf(next, namespace); implemented && !kept && !slices.Contains(DeletedNamespaces(next), namespace) {
			return fmt.Errorf("the Durable Objects of the class %s would become unreachable, because the revision has no class with their namespace %q. "+
				"To keep them, deploy with all earlier migrations in the Wrangler file, or with namespace = %[2]q under [objects.CLASS] in perigee.toml. "+
				"To delete them, deploy with a migration that lists the class in deleted_classes, or with that namespace and deleted = true", class, namespace)
		}
	}
	return cmp.Or(checkWorkflowJurisdictions(live, next), CheckKeepsTenants(live, next))
}

// checkWorkflowJurisdictions rejects a change that would hide instances, because the jurisdiction is part of their objects' IDs.
func checkWorkflowJurisdictions(live, next *perigee.Manifest) error {
	for name, w := range next.Workflows {
		before, existed := live.Workflows[name]
		isOwn := before.Function == "" && w.Function == ""
		if existed && isOwn && before.Jurisdiction != w.Jurisdiction {
			return fmt.Errorf("the jurisdiction of the Workflow %s cannot change from %q to %q: add a Workflow with another name, and let the instances of this one finish", name, before.Jurisdiction, w.Jurisdiction)
		}
	}
	return nil
}

// CheckNewClasses returns an error if a new revision could not use the classes of other functions, or if one of its own
// would inherit the objects of a deleted class. A rollback may do the latter.
func CheckNewClasses(v *perigee.View, m *perigee.Manifest) error {
	var deleted []string
	if fn := v.Desired.Functions[m.Name]; fn != nil && !m.Environment.IsPreview() {
		deleted = DeletedNamespaces(&fn.Live.Manifest)
	}
	for _, key := range slices.Sorted(maps.Keys(m.Objects)) {
		if m.Objects[key].Deleted {
			continue
		}
		t, err := FindClass(v, m, key)
		if err != nil {
			return err
		}
		if t.Function == m.Name && slices.Contains(deleted, t.Namespace) {
			return fmt.Errorf("the Durable Object class %s has the namespace %q, which the live revision has deleted: to start empty, keep all earlier migrations in the Wrangler file "+
				"and add one that creates the class, or choose another namespace under [objects.%[1]s] in perigee.toml", key, t.Namespace)
		}
	}
	return nil
}

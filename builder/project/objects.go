package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// applyWranglerObjects declares the classes of Durable Objects. The tables of perigee.toml add to them and take precedence.
func (p *Project) applyWranglerObjects(c *wrangler.Config) error {
	m := p.Manifest
	deployed := map[string]string{}
	for name, class := range p.options.DeployedObjects {
		if class.Function == "" {
			deployed[name] = cmp.Or(class.Namespace, name)
		}
	}

	classes, err := c.Classes(deployed)
	if err != nil {
		return err
	}
	objects := map[string]perigee.ObjectClass{}
	maps.Copy(objects, m.Objects)
	for i, class := range classes {
		if p.ignoresClass(c, class.Name) {
			continue
		}
		key := class.Name
		if class.Deleted && slices.ContainsFunc(slices.Concat(classes[:i], classes[i+1:]), func(other wrangler.Class) bool { return other.Name == key }) {
			key = fmt.Sprintf("%s~%d", key, i+1)
		}
		declared, inManifest := objects[key]
		if !inManifest {
			p.migratedClasses = append(p.migratedClasses, key)
		}
		if declared.Function != "" {
			continue
		}
		declared.Deleted = declared.Deleted || class.Deleted
		if class.Namespace != key {
			declared.Namespace = cmp.Or(declared.Namespace, class.Namespace)
		}
		objects[key] = declared
	}
	for _, b := range c.DurableObjects.Bindings {
		declares := func(class perigee.ObjectClass) bool { return slices.Contains(class.Bindings, b.Name) }
		if slices.Contains(m.Wrangler.Ignore, b.Name) || slices.Contains(m.Wrangler.Ignore, b.Class) || slices.ContainsFunc(slices.Collect(maps.Values(m.Objects)), declares) {
			continue
		}
		if b.Name == "" || b.Class == "" {
			return errors.New("durable_objects: each binding needs a name and a class_name")
		}
		key, class := b.Class, objects[b.Class]
		if !c.Implements(b) {
			if !foreignNamePattern.MatchString(b.Script) {
				return fmt.Errorf("durable_objects: the binding %s has the invalid script_name %q: %s", b.Name, b.Script, foreignNameAdvice)
			}
			key = toDNSLabel(b.Script) + "." + b.Class
			class = objects[key]
			class.Function = p.scriptFunction(b.Script)
		}
		class.Bindings = append(slices.Clip(class.Bindings), b.Name)
		objects[key] = class
	}
	if len(objects) > 0 {
		m.Objects = objects
		p.jsRuntimeConfig.DeleteAllKeepsAlarm = !c.Has(wrangler.DeleteAllDeletesAlarm)
	}
	return nil
}

// scriptFunction returns the function for a script_name. A section under Wrangler's env names the function that it means.
// The top level names production's.
func (p *Project) scriptFunction(script string) string {
	if p.options.Environment.Name != "" && p.Manifest.Wrangler.Environment == "" {
		return bundle.RequiredCounterpart(toDNSLabel(script), p.options.Environment)
	}
	return toDNSLabel(script)
}

// isLeftoverClass reports whether only a migration mentions a class. Leaving it out loses no objects, because nodes refuse
// a revision that lacks a class of its predecessor.
func (p *Project) isLeftoverClass(name string) bool {
	class, ok := p.Manifest.Objects[name]
	return ok && len(class.Bindings) == 0 && slices.Contains(p.migratedClasses, name)
}

// ignoresClass reports whether wrangler.ignore lists a class of the Worker, or all of its bindings.
func (p *Project) ignoresClass(c *wrangler.Config, class string) bool {
	ignore, bound := p.Manifest.Wrangler.Ignore, false
	if slices.Contains(ignore, class) {
		return true
	}
	for _, b := range c.DurableObjects.Bindings {
		if b.Class == class && c.Implements(b) {
			bound = true
			if !slices.Contains(ignore, b.Name) {
				return false
			}
		}
	}
	return bound
}

// bindObjects puts the classes on env, and tells the program their namespaces.
func (p *Project) bindObjects() error {
	m, config := p.Manifest, &p.jsRuntimeConfig
	if m.HasObjects() && p.platform.Functions != nil {
		return errors.New("objects: the classes of Durable Objects must be exports of one entry point: set main in the Wrangler file, or source in perigee.toml")
	}
	config.Namespaces = map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(m.Objects)) {
		if namespace, ok := manifest.NamespaceOf(m, key); ok {
			config.Namespaces[key] = namespace
		}
		for _, name := range m.Objects[key].Bindings {
			if other := p.bindingByName(name).Type; p.hasVariable(name) || (other != "" && other != bindObject) { // the manifest check reports the rest
				return fmt.Errorf("objects: env.%s is already defined, so it cannot be a binding of the class %s: rename one of them", name, key)
			}
			config.Bindings = append(config.Bindings, binding{Name: name, Type: bindObject, Resource: key})
		}
	}
	return nil
}

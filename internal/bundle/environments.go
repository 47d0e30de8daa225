package bundle

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Values of the key inherit. Each names a part of production's configuration that an environment gets only on request.
const (
	InheritVariables = "env"
	InheritOutbound  = "outbound"
	InheritTriggers  = "on"
)

// Production is the name by which users know the top level of a manifest.
const Production = "production"

const maxBranchBytes = 255

// CheckEnvironmentName validates the name of an environment other than a preview.
func CheckEnvironmentName(name string) error {
	if name == perigee.PreviewEnvironment || strings.HasPrefix(name, perigee.PreviewEnvironment+"-") {
		return fmt.Errorf("the name %q is reserved for previews: use --preview, or choose another name", name)
	}
	return perigee.CheckLabel(name)
}

// CheckBranch validates the branch name of a preview.
func CheckBranch(branch string) error {
	switch {
	case branch == "":
		return errors.New("the branch name is empty")
	case len(branch) > maxBranchBytes:
		return fmt.Errorf("the branch name has %d bytes: use at most %d", len(branch), maxBranchBytes)
	case !utf8.ValidString(branch) || strings.ContainsFunc(branch, unicode.IsControl):
		return fmt.Errorf("the branch name %s contains control characters or is not UTF-8", quote(branch))
	}
	return nil
}

// SelectEnvironment returns the manifest of an environment: the top level of a decoded manifest, without its
// connections to production, and with the environment's table applied if it has one. It does not rename the function.
func SelectEnvironment(top *perigee.Manifest, doc *strict.Doc, e perigee.Environment) (*perigee.Manifest, error) {
	name := e.Name
	table, prefix := top.Environments[name], "environments."+name+"."
	m := isolate(top, e, table.Inherit)
	if name == perigee.PreviewEnvironment {
		m.Placement.Warm = nil
		m.PreviewLabels = slices.ContainsFunc(top.Routes, func(r perigee.Route) bool { return manifest.IsWildcard(r.Host) && r.Redirect == "" })
	}
	if table.Budget.For == perigee.BudgetAccount { // the table asks for the account's budget
		m.Account = top.Account
	}
	applyTable(m, table, doc, prefix)
	if m.Next != upstreamStaticFiles && m.Next != "" && !doc.Has(prefix+"next") {
		return nil, doc.AddPositions(strict.Problems{{Key: "next", Text: fmt.Sprintf("an environment does not inherit production's upstream: set next in [environments.%s]", name)}})
	}
	return m, nil
}

// SelectProduction returns the manifest of an environment that is production under another name: the whole top level,
// with the environment's table applied if it has one.
func SelectProduction(top *perigee.Manifest, doc *strict.Doc, name string) *perigee.Manifest {
	m := *top
	m.Environments = nil
	applyTable(&m, top.Environments[name], doc, "environments."+name+".")
	return &m
}

// applyTable applies the keys of an environment's table, which the file defines below prefix.
func applyTable(m *perigee.Manifest, table perigee.Manifest, doc *strict.Doc, prefix string) {
	if table.Private {
		m.Routes = nil
	}
	overlay(reflect.ValueOf(m).Elem(), reflect.ValueOf(table), doc, prefix)
	noteExplicitTimeout(m, doc, prefix)
	if doc.Has(prefix + "on") {
		m.On = slices.Clone(m.On)
		noteDisabledRetries(m, doc, prefix)
	}
}

// isolate returns a copy of a manifest without the settings that would connect the copy to production's traffic or
// data, except those named in inherit.
func isolate(top *perigee.Manifest, e perigee.Environment, inherit []string) *perigee.Manifest {
	m := *top
	m.Environments, m.Wrangler.Environment, m.Routes = nil, "", RoutesOnDefaultHost(top.Routes)
	m.Env, m.Secrets = maps.Clone(m.Env), slices.Clone(m.Secrets)
	manifest.RelinkStores(&m, func(s *manifest.Store) { isolateStore(s, e) })
	m.Workflows = isolateWorkflows(m.Workflows, e, slices.Contains(inherit, InheritTriggers) && !e.IsPreview())
	m.Outbound, m.On = slices.Clone(m.Outbound), slices.Clone(m.On)
	if !slices.Contains(inherit, InheritVariables) {
		m.Env = nil
	}
	if !slices.Contains(inherit, InheritOutbound) {
		m.Wrangler.Queues = nil
		m.Outbound = m.Outbound[:0]
		for _, s := range top.Outbound {
			switch r, _ := origin.ParseRule(s); { // CheckManifest reports an invalid entry
			case r.Scheme == origin.Function:
				if name := Counterpart(r.Host, e); name != "" {
					m.Outbound = append(m.Outbound, origin.Function+":"+name)
				}
			case r.Scheme != origin.TCP && !IsOwnOrigin(top, s):
				m.Outbound = append(m.Outbound, s)
			}
		}
	}
	if !slices.Contains(inherit, InheritTriggers) {
		// Queues, buckets and webhook paths belong to the copy, so their triggers see nothing of production.
		m.On = slices.DeleteFunc(m.On, func(t perigee.Trigger) bool { return t.Cron != "" || t.Event != "" })
		for i := range m.On {
			m.On[i].Key = ""
		}
		m.AllowedSenders = nil
	}
	m.Account = "" // any function of the account may declare a budget, which requests to the copy would spend
	if m.Budget.For == perigee.BudgetAccount {
		m.Budget = perigee.Budget{}
	}
	return &m
}

// Counterpart returns the name of another function in the environment e, or "" if that name would be too long.
func Counterpart(function string, e perigee.Environment) string {
	e.Of = function
	name, _ := e.FunctionName()
	return name
}

// IsOwnOrigin reports whether an entry of outbound is an HTTP origin on the host of one of the manifest's routes.
func IsOwnOrigin(m *perigee.Manifest, entry string) bool {
	r, err := origin.ParseRule(entry)
	if err != nil || r.Scheme == origin.Function || r.Scheme == origin.TCP {
		return false
	}

	return slices.ContainsFunc(m.Routes, func(route perigee.Route) bool {
		if r.MatchSubdomains {
			return route.Host == "*."+r.Host
		}
		return route.Host == r.Host || route.Host == manifest.WildcardOf(r.Host)
	})
}

// RoutesOnDefaultHost returns the paths of routes on the function's default host, without duplicates. It keeps only the
// redirects within the first host, because the others would lead to production or hide the function's own paths.
func RoutesOnDefaultHost(routes []perigee.Route) (moved []perigee.Route) {
	for _, r := range routes {
		staysOnFirstHost := r.Host == routes[0].Host && strings.HasPrefix(r.Redirect, "/")
		if r.Redirect != "" && !staysOnFirstHost {
			continue
		}
		if !slices.ContainsFunc(moved, func(o perigee.Route) bool { return samePath(o, r) }) {
			r.Host = ""
			moved = append(moved, r)
		}
	}
	return moved
}

func samePath(a, b perigee.Route) bool {
	return strings.TrimSuffix(a.Path, "/") == strings.TrimSuffix(b.Path, "/")
}

// overlay copies the keys that a file defines below prefix from one struct to another. Tables merge key by key, and
// other values replace. placement.warm counts as one value, because its regions depend on the other placement rules.
func overlay(to, from reflect.Value, doc *strict.Doc, prefix string) {
	for i := range to.NumField() {
		key, field, value := prefix+to.Type().Field(i).Tag.Get("toml"), to.Field(i), from.Field(i)
		switch {
		case !doc.Has(key):
		case field.Kind() == reflect.Struct:
			overlay(field, value, doc, key+".")
		case field.Kind() == reflect.Pointer && field.Elem().Kind() == reflect.Struct && !value.IsNil():
			merged := reflect.New(field.Type().Elem())
			merged.Elem().Set(field.Elem())
			overlay(merged.Elem(), value.Elem(), doc, key+".")
			field.Set(merged)
		case field.Kind() == reflect.Map && !field.IsNil() && !strings.HasSuffix(key, ".placement.warm"):
			merged := reflect.MakeMap(field.Type())
			for _, source := range []reflect.Value{field, value} {
				for k, v := range source.Seq2() {
					merged.SetMapIndex(k, v)
				}
			}
			field.Set(merged)
		default:
			field.Set(value)
		}
	}
}

// checkEnvironmentTables checks the rules for [environments] that do not depend on the rest of the project.
func checkEnvironmentTables(top *perigee.Manifest, doc *strict.Doc) error {
	var c manifestChecker
	if doc.Has("inherit") {
		c.addProblem("inherit", "this key applies only to an environment: move it to [environments.NAME]")
	}
	if top.Container != nil {
		c.checkWrittenContainerKeys(top, doc, "")
	}
	c.checkWrittenV8Keys(top, top, doc, "")
	c.checkWrittenCompatibility(top, doc, "")
	for _, name := range slices.Sorted(maps.Keys(top.Environments)) {
		table, prefix := top.Environments[name], "environments."+name
		if err := CheckEnvironmentName(name); err != nil && name != perigee.PreviewEnvironment {
			c.addProblem(prefix, "%v", err)
		}
		for _, key := range []string{"name", "source", "wasm", "warm", "environments"} {
			if doc.Has(prefix + "." + key) {
				c.addProblem(prefix+"."+key, "this key is the same in all environments: set it only at the top of the file")
			}
		}
		if top.Container != nil {
			c.checkWrittenContainerKeys(&table, doc, prefix+".")
		} else if table.Container != nil {
			c.addProblem(prefix+".container", "a function is a container in all environments or in none: add [container] at the top of the file")
		}
		c.checkWrittenV8Keys(top, &table, doc, prefix+".")
		c.checkWrittenCompatibility(&table, doc, prefix+".")
		for i, part := range table.Inherit {
			c.checkEmptyOrOneOf(fmt.Sprintf("%s.inherit[%d]", prefix, i), part, InheritVariables, InheritOutbound, InheritTriggers)
		}
		for i, r := range table.Routes {
			if r.Host != "" && slices.ContainsFunc(top.Routes, func(o perigee.Route) bool { return o.Host == r.Host && samePath(o, r) }) {
				c.addProblem(fmt.Sprintf("%s.route[%d]", prefix, i), "this is a route of production: choose another host or path")
			}
		}
	}
	return doc.AddPositions(c.problems.Err())
}

// LocateInEnvironment rewrites the keys of problems to those in the environment's table, if it defines them.
func LocateInEnvironment(err error, doc *strict.Doc, name string) error {
	problems, ok := errors.AsType[strict.Problems](err)
	if !ok {
		return err
	}
	problems = slices.Clone(problems)
	for i, p := range problems {
		list, _, _ := strings.Cut(p.Key, "[")
		if prefix := "environments." + name + "."; doc.Has(prefix + list) {
			problems[i].Key = prefix + p.Key
		}
	}
	return problems
}

// explainWranglerEnvironments replaces the error for a table such as [env.staging], which is Wrangler's syntax.
func explainWranglerEnvironments(err error) error {
	problems, ok := errors.AsType[strict.Problems](err)
	if !ok {
		return err
	}
	for i, p := range problems {
		if name, ok := strings.CutPrefix(p.Key, "env."); ok && strings.HasPrefix(p.Text, "this key ") {
			problems[i].Text = fmt.Sprintf("[env] holds variables, whose values are text: to define an environment, write [environments.%s], and [environments.%[1]s.env] for its variables", name)
		}
	}
	return problems
}

// checkEnvironment checks the manifest of an environment or a preview.
func (c *manifestChecker) checkEnvironment(m *perigee.Manifest) {
	e := m.Environment
	if e == (perigee.Environment{}) {
		return
	}
	c.addIfError("environments", errors.Join(perigee.CheckLabel(e.Of), perigee.CheckLabel(e.Name)))
	if !e.IsPreview() {
		return
	}
	if name, _ := e.FunctionName(); name != m.Name || e.Name != perigee.PreviewEnvironment || CheckBranch(e.Branch) != nil {
		c.addProblem("name", "%s is not the name of a preview for the branch %s", quote(m.Name), quote(e.Branch))
	}
	if e.TTL < perigee.MinPreviewTTL || e.TTL > perigee.MaxPreviewTTL {
		c.addProblem("", "the preview's lifetime of %s is out of range: use %s to %s", e.TTL, perigee.MinPreviewTTL, perigee.MaxPreviewTTL)
	}
	for i, r := range m.Routes {
		if r.Host != "" {
			c.addProblem(fmt.Sprintf("route[%d].host", i), "each preview has its own host name: remove this key")
		}
	}
	for i, t := range m.On {
		if t.Cron != "" {
			c.addProblem(fmt.Sprintf("on[%d]", i), "a preview runs no schedules: list the triggers of [environments.preview] without this one")
		}
	}
}

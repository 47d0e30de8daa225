// Package spin has the parts of a Spin application that apply at run time: its variables and its routes. It does no I/O.
//
// The builder stores them in the function's environment, so secrets, environments and rollbacks need no knowledge of Spin.
// These names are part of stored revisions:
//
//	PERIGEE_SPIN_ROUTES         the routes, separated by spaces; marks a function that was built from spin.toml
//	PERIGEE_SPIN_TEMPLATE_NAME  a variable of the component, such as "Bearer {{ token }}"
//	SPIN_VARIABLE_NAME          a variable of the application, which may be a secret; Spin uses the same name
package spin

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// RoutesKey is the environment variable with the application's routes.
const RoutesKey = "PERIGEE_SPIN_ROUTES"

const (
	templatePrefix = "PERIGEE_SPIN_TEMPLATE_"
	valuePrefix    = "SPIN_VARIABLE_"
)

// TemplateKey returns the environment variable for a variable of the component.
func TemplateKey(name string) string { return templatePrefix + strings.ToUpper(name) }

// ValueKey returns the environment variable or secret for a variable of the application.
func ValueKey(name string) string { return valuePrefix + strings.ToUpper(name) }

// Errors of Env.Variable.
var (
	ErrInvalidName = errors.New("invalid variable name")
	ErrUndefined   = errors.New("undefined variable")
)

var namePattern = regexp.MustCompile(`^[a-z][a-z0-9]*(_[a-z0-9]+)*$`)

// CheckName validates the name of a variable.
func CheckName(name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%w %.80q: use lowercase letters, digits and single underscores", ErrInvalidName, name)
	}
	return nil
}

// Env is a function's environment, including its secrets.
type Env map[string]string

// IsApp reports whether the function was built from spin.toml.
func (e Env) IsApp() bool { return e[RoutesKey] != "" }

// Hides reports whether a key is kept out of the guest's environment. An application that was written for Spin does not
// expect secrets there, and may print it.
func (e Env) Hides(key string) bool {
	return e.IsApp() && (key == RoutesKey || strings.HasPrefix(key, templatePrefix) || strings.HasPrefix(key, valuePrefix))
}

// Variable returns a variable of the component. Without spin.toml, every environment variable is one.
func (e Env) Variable(name string) (string, error) {
	if err := CheckName(name); err != nil {
		return "", err
	}
	if template, ok := e[TemplateKey(name)]; ok {
		return Expand(template, e.Value)
	}
	if e.IsApp() {
		return "", fmt.Errorf("%w %.80q: add it to the component's variables in spin.toml", ErrUndefined, name)
	}

	for _, key := range []string{ValueKey(name), strings.ToUpper(name)} {
		if value, ok := e[key]; ok {
			return value, nil
		}
	}
	return "", fmt.Errorf("%w %.80q: add %.80s to env or secrets in perigee.toml", ErrUndefined, name, strings.ToUpper(name))
}

// Value returns a variable of the application.
func (e Env) Value(name string) (string, error) {
	value, ok := e[ValueKey(name)]
	if !ok {
		return "", fmt.Errorf("the variable %s has no value: set the secret %s", name, ValueKey(name))
	}
	return value, nil
}

// VariableNames returns the sorted names of the component's variables in spin.toml.
func (e Env) VariableNames() (names []string) {
	for key := range e {
		if name, ok := strings.CutPrefix(key, templatePrefix); ok {
			names = append(names, strings.ToLower(name))
		}
	}
	slices.Sort(names)
	return names
}

// Expand replaces each {{ name }} in a template. The values are not expanded again.
func Expand(template string, lookUp func(name string) (string, error)) (string, error) {
	var out strings.Builder
	for {
		text, rest, found := strings.Cut(template, "{{")
		out.WriteString(text)
		if !found {
			return out.String(), nil
		}

		name, rest, found := strings.Cut(rest, "}}")
		if !found {
			return "", errors.New("a {{ has no matching }}")
		}
		value, err := lookUp(strings.TrimSpace(name))
		if err != nil {
			return "", err
		}
		out.WriteString(value)
		template = rest
	}
}

package remote

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
)

// CheckSecrets reports the secrets of the project at path that have no value, with the commands that set them. The node
// checks this too, but only after the build, and it does not know the project's path.
func CheckSecrets(ctx context.Context, p *admin.UserClient, m *perigee.Manifest, path string) error {
	names, err := MissingSecrets(ctx, p, m)
	if err != nil {
		return err
	}
	var missing []string
	function, flags := EnvironmentArgs(m)
	alternative := ""
	if m.Environment.IsPreview() {
		alternative = ", or with --all-previews in place of --preview"
	}
	for _, name := range names {
		missing = append(missing, fmt.Sprintf("secret %s has no value: set it with `perigee secret set %s %s --dir %s%s`%s", name, function, name, suggest.Quote(path), flags, alternative))
	}
	if len(missing) > 1 { // another platform's file may name secrets that are empty there
		missing = append(missing, "if some are optional, list only the others under secrets in perigee.toml")
	}
	if len(missing) > 0 {
		return fmt.Errorf("deploy %s: nothing was changed: %s", m.Name, strings.Join(missing, "\n"))
	}
	return nil
}

// Secrets lists the secrets that have a value for a manifest's function, including those for all previews.
func Secrets(ctx context.Context, p *admin.UserClient, m *perigee.Manifest) ([]admin.SecretStatus, error) {
	own, err := p.Secrets(ctx, m.Name)
	if err != nil || !m.Environment.IsPreview() {
		return own, err
	}
	shared, err := p.Secrets(ctx, perigee.PreviewSecretsOwner(m.Environment.Of))
	for _, s := range shared {
		if !slices.ContainsFunc(own, func(o admin.SecretStatus) bool { return o.Name == s.Name }) {
			s.Shared, s.Used = true, s.Used && slices.Contains(m.SecretNames(), s.Name)
			own = append(own, s)
		}
	}
	return own, err
}

// AddSecrets adds the secrets that are set for a manifest's function to the manifest, unless it uses their names already.
// It returns the names that it has added.
func AddSecrets(ctx context.Context, p *admin.UserClient, m *perigee.Manifest) (added []string, err error) {
	set, err := Secrets(ctx, p, m)
	if err != nil {
		return nil, fmt.Errorf("list the secrets of %s: %w", m.Name, err)
	}
	for _, s := range set {
		if _, isVariable := m.Env[s.Name]; !isVariable && !slices.Contains(m.SecretNames(), s.Name) {
			added = append(added, s.Name)
		}
	}
	slices.Sort(added)
	m.Secrets = append(m.Secrets, added...)
	return added, nil
}

// MissingSecrets returns the names of the secrets that a manifest needs and that have no value.
func MissingSecrets(ctx context.Context, p *admin.UserClient, m *perigee.Manifest) ([]string, error) {
	names := m.SecretNames()
	if len(names) == 0 {
		return nil, nil
	}
	set, err := Secrets(ctx, p, m)
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(set, func(s admin.SecretStatus) bool { return s.Name == name })
	}), err
}

// EnvironmentArgs returns the arguments that select a manifest's function in a suggested command.
func EnvironmentArgs(m *perigee.Manifest) (function, flags string) {
	if e := m.Environment; e.Name != "" {
		return e.Of, suggest.EnvironmentFlag(e)
	}
	return m.Name, ""
}

// Package needs finds what a function would lack once it is live: variables for its databases, outbound rules for those
// databases, and the functions that it calls. It only reports, and never changes a manifest.
package needs

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/node/admin"
)

// Lack is something that a function needs and does not have.
type Lack struct {
	Text    string // the cause and the next step
	Certain bool   // code that depends on it cannot work, whichever driver it uses
}

// WithoutCluster returns the lacks of a packed project that show without a cluster.
func WithoutCluster(p *project.Project, archive *bundle.Archive) []Lack {
	lacks := InVariables(p, archive)
	if p.TakesAllSecrets() { // only the cluster knows which are set
		return lacks
	}
	return append(lacks, Unset(p, archive)...)
}

// InVariables returns the rules that the URLs in a function's plain variables lack. archive is nil for an unread image.
func InVariables(p *project.Project, archive *bundle.Archive) []Lack {
	missing := manifest.MissingDatabaseRules(p.Manifest, variablesOf(p.Manifest, archive))
	maps.DeleteFunc(missing, func(name string, _ []string) bool { // .env also has the settings of other tools
		return slices.Contains(p.Local.Undeclared, name) && !slices.Contains(p.UnsetDatabaseURLs(nil), name)
	})
	return describeRules(p.Manifest, missing)
}

// Unset returns the URLs that the code of a packed project reads, and that are neither variables nor secrets.
func Unset(p *project.Project, archive *bundle.Archive) (lacks []Lack) {
	m := p.Manifest
	function, flags := remote.EnvironmentArgs(m)
	listing := ", and list it under secrets in perigee.toml"
	if p.TakesAllSecrets() {
		listing = ", and deploy again"
	}
	for _, name := range p.UnsetDatabaseURLs(slices.AppendSeq(slices.Clone(m.Secrets), maps.Keys(variablesOf(m, archive)))) {
		isCompiled := m.Source == "" && m.Container == nil
		if isCompiled && !bytes.Contains(archive.Wasm, []byte(name)) { // another program in the directory reads it
			continue
		}
		lacks = append(lacks, Lack{Text: fmt.Sprintf("the code reads %s, which is not set: if the app needs that database, "+
			"run `perigee secret set %s %[1]s%[3]s`%s", name, function, flags, listing)})
	}
	return lacks
}

// variablesOf returns the plain variables that a function gets, including those of its image.
func variablesOf(m *perigee.Manifest, archive *bundle.Archive) map[string]string {
	variables := map[string]string{}
	if m.Container != nil && archive != nil {
		if b, err := bundle.Read(archive.Open(), bundle.Limits{}); err == nil { // a node reports an invalid bundle
			for _, process := range b.Processes {
				for _, pair := range process.Env {
					name, value, _ := strings.Cut(pair, "=")
					variables[name] = value
				}
			}
		}
	}

	maps.Copy(variables, m.Env)
	maps.DeleteFunc(variables, func(name, _ string) bool { return slices.Contains(m.Secrets, name) })
	return variables
}

// InSecrets asks the cluster which rules the URLs in a function's secrets lack.
func InSecrets(ctx context.Context, p *admin.UserClient, m *perigee.Manifest) []Lack {
	if len(m.Secrets) == 0 {
		return nil
	}

	missing, err := p.MissingRules(ctx, m)
	if err != nil {
		return []Lack{{Text: fmt.Sprintf("cannot compare the secrets of %s with outbound: %v", m.Name, err)}}
	}
	return describeRules(m, missing)
}

// InNewSecrets returns the rules that a deployed function lacks for new values of its secrets.
func InNewSecrets(m *perigee.Manifest, values map[string][]byte) []Lack {
	received := map[string]string{}
	for _, name := range m.Secrets {
		received[name] = string(values[name])
	}
	return describeRules(m, manifest.MissingDatabaseRules(m, received))
}

// describeRules describes a result of manifest.MissingDatabaseRules.
func describeRules(m *perigee.Manifest, missing map[string][]string) (lacks []Lack) {
	certain := !manifest.AllowsOutsideHost(m)
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		var quoted []string
		for _, rule := range missing[name] {
			quoted = append(quoted, strconv.Quote(rule))
		}
		if len(quoted) == 0 {
			quoted = []string{`its host as "tcp://HOST:PORT"`}
		}

		text := fmt.Sprintf("%s names a database that the function may not connect to: list %s %s", name, strings.Join(quoted, ", "), origin.ListingPlace(m.Environment))
		if !certain && slices.ContainsFunc(m.Outbound, allowsHTTPS) {
			text += ", unless the driver uses HTTPS"
		}
		lacks = append(lacks, Lack{Text: text + addressCaveat(missing[name]), Certain: certain})
	}
	return lacks
}

func allowsHTTPS(rule string) bool {
	return rule == origin.AnyHost || strings.HasPrefix(rule, "https://")
}

// addressCaveat says if the rules alone will not be enough.
func addressCaveat(rules []string) string {
	for _, entry := range rules {
		rule, _ := origin.ParseRule(entry) // an invalid one has no host
		if rule.IsLoopback() {
			return "; that address is the node itself, which must allow it with outbound_allow in node.toml, or --outbound-allow in `perigee dev`"
		}
		if address, err := netip.ParseAddr(rule.Host); err == nil && address.IsPrivate() {
			return "; a private address also needs outbound_allow in node.toml"
		}
	}
	return ""
}

// Services returns the functions that m calls and that are not among the deployed ones. advice says how to start one.
func Services(m *perigee.Manifest, deployed []*perigee.Manifest, advice string) (lacks []Lack) {
	callees := slices.Compact(slices.Sorted(slices.Values(manifest.RequestedFunctions(m))))
	found := map[string]bool{m.Name: true}
	for _, other := range deployed {
		found[other.Name] = true

		// An environment may list several environments of a function, and calls the first one that is deployed.
		if m.Environment.Name != "" && slices.Contains(callees, other.Name) {
			found[bundle.Counterpart(cmp.Or(other.Environment.Of, other.Name), m.Environment)] = true
		}
	}

	for _, callee := range callees {
		if found[callee] {
			continue
		}

		step := advice
		if own := bundle.Counterpart(callee, m.Environment); m.Environment.Name != "" && found[own] {
			step = fmt.Sprintf(`to call %s instead, list "fn:%[1]s" %s`, own, origin.ListingPlace(m.Environment))
		}
		lacks = append(lacks, Lack{Text: fmt.Sprintf("%s calls the function %s, which is not deployed: %s", m.Name, callee, step), Certain: true})
	}
	return lacks
}

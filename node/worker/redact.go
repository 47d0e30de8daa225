package worker

import (
	"errors"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

// minRedactedBytes keeps values such as "true" or "5432" from garbling a text.
const minRedactedBytes = 6

// Redact replaces the values of a function's secrets in a text from that function. The status quotes such texts, and problem
// events carry them out of the cluster. It knows only the values that this node has decrypted.
func (s *Secrets) Redact(function, text string) string {
	if s == nil || text == "" {
		return text
	}
	d := s.gossip.View().Desired
	fn := d.Functions[function]
	if fn == nil {
		return text
	}

	manifests := []*perigee.Manifest{&fn.Live.Manifest}
	if fn.Split != nil {
		manifests = append(manifests, &fn.Split.Candidate.Manifest)
	}
	for _, m := range manifests {
		for _, name := range m.Secrets {
			if owner, e := d.SecretFor(m, name); e != nil {
				text = redactValue(text, name, s.cachedValue(secretVersionID{owner, e.Name, e.Version}))
			}
		}
	}
	return text
}

// redactError is Redact for the failure of a guest.
func (s *Secrets) redactError(function string, err error) error {
	guest, ok := errors.AsType[*runtime.GuestError](err)
	if !ok {
		return err
	}

	redacted := *guest // several requests may share the error
	redacted.Detail = s.Redact(function, guest.Detail)
	if redacted.Detail == guest.Detail {
		return err
	}
	return &redacted
}

func (s *Secrets) cachedValue(id secretVersionID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.decrypted[id]
}

// newRedactor returns a replacer for the named values of env, or nil if none is long enough.
func newRedactor(names []string, env map[string]string) *strings.Replacer {
	type replacement struct{ form, name string }
	var all []replacement
	for _, name := range names {
		for _, form := range formsOf(env[name]) {
			if form = strings.TrimSpace(form); len(form) >= minRedactedBytes {
				all = append(all, replacement{form, name})
			}
		}
	}
	if len(all) == 0 {
		return nil
	}

	// The first match wins, and one value may begin with another.
	slices.SortStableFunc(all, func(a, b replacement) int { return len(b.form) - len(a.form) })
	var pairs []string
	for _, r := range all {
		pairs = append(pairs, r.form, "[secret "+r.name+"]")
	}
	return strings.NewReplacer(pairs...)
}

// formsOf returns a value as it is, as in the query of a URL and as in a string literal. It adds each of its lines, because
// output is logged line by line, and its password if it is a URL.
func formsOf(value string) []string {
	value = strings.TrimSpace(value)
	quoted := strconv.Quote(value)
	forms := append(strings.Split(value, "\n"), value, url.QueryEscape(value), quoted[1:len(quoted)-1])
	if u, err := url.Parse(value); err == nil {
		password, _ := u.User.Password()
		forms = append(forms, password)
	}
	return forms
}

func redactValue(text, name, value string) string {
	if r := newRedactor([]string{name}, map[string]string{name: value}); r != nil {
		return r.Replace(text)
	}
	return text
}

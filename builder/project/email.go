package project

import (
	"errors"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// These must agree with js/platform/email.ts.
const (
	emailPathPattern  = "/*.well-known/perigee/email" // the wildcard stands for a route's prefix
	emailSenderModule = "wrangler.email_sender"       // not a valid name of a binding
)

// applyWranglerEmail records the addresses to which each send_email binding is restricted, so that they also bind the
// module that supplies it.
func (p *Project) applyWranglerEmail(c *wrangler.Config) error {
	p.emailRestrictions = map[string]map[string]any{}
	for _, s := range c.EmailSenders {
		recipients := s.AllowedDestinations
		if s.Destination != "" {
			recipients = []string{s.Destination}
		}

		if recipients != nil || s.AllowedSenders != nil {
			p.emailRestrictions[s.Name] = map[string]any{"destination": s.Destination, "recipients": recipients, "senders": s.AllowedSenders}
		}
	}
	return nil
}

// receiveEmail adds the webhook that calls the program's email() handler, if the manifest asks for it.
func (p *Project) receiveEmail() error {
	m, w := p.Manifest, p.Manifest.Wrangler
	_, isVariable := m.Env[w.EmailSecret]
	switch {
	case w.EmailSecret == "" && w.EmailSender != "":
		return errors.New("wrangler.email_sender only forwards and answers incoming mail: set wrangler.email_secret too, or send mail through wrangler.bindings")
	case w.EmailSecret == "":
		return nil
	case m.Private:
		return errors.New("wrangler.email_secret: a private function has no URL to which a mail server could post: remove private")
	case isVariable || p.bindingByName(w.EmailSecret).Name != "":
		return fmt.Errorf("wrangler.email_secret: %s is a variable or a binding: choose another name for the secret", w.EmailSecret)
	}

	p.jsRuntimeConfig.EmailSecret = w.EmailSecret
	p.platform.Modules = append(p.platform.Modules, "email")
	if !slices.Contains(m.Secrets, w.EmailSecret) {
		m.Secrets = append(m.Secrets, w.EmailSecret)
		p.impliedSecrets++
	}

	// With a list of patterns, the static assets would answer every other path.
	if patterns := m.Assets.RunWorkerFirst; len(patterns) > 0 && !slices.Contains(patterns, "/*") {
		m.Assets.RunWorkerFirst = append(slices.Clone(patterns), emailPathPattern)
	}

	if w.EmailSender == "" {
		return nil
	}
	if err := p.supplyModule(emailSenderModule, w.EmailSender); err != nil {
		return fmt.Errorf("wrangler.email_sender: %w", err)
	}
	return nil
}

// slowEmailWarnings names V8, because a mail server repeats a message that times out for days, and no visitor sees the error.
func (p *Project) slowEmailWarnings() []string {
	advice := bundle.V8Advice(p.Manifest)
	if p.Manifest.Wrangler.EmailSecret == "" || advice == "" {
		return nil
	}
	return []string{"if email() parses messages, an attachment of a few megabytes can exceed limits.timeout: " + advice}
}

package bundle

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

const maxFunctionPatterns = 100

// checkPrivate checks the keys private and allowed_callers, and rejects keys that need a public URL.
func (c *manifestChecker) checkPrivate(m *perigee.Manifest) {
	if !m.Private {
		if len(m.AllowedCallers) > 0 {
			c.addProblem("allowed_callers", "anyone can call a public function: add private = true, or remove the key")
		}
		return
	}
	if len(m.Routes) > 0 {
		c.addProblem("route", "a private function has no public URL: remove its routes, or remove private = true")
	}
	const remedy = "move this trigger to a public function that calls this one, or remove private = true"
	for i, t := range m.On {
		if t.Webhook != "" {
			c.addProblem(fmt.Sprintf("on[%d].webhook", i), "a private function has no public URL to receive webhooks at: %s", remedy)
		}
		if t.Key != "" {
			c.addProblem(fmt.Sprintf("on[%d].key", i), "a private function has no public URL for external senders: %s", remedy)
		}
	}
	c.checkFunctionPatterns("allowed_callers", m.AllowedCallers)
}

// checkPassword checks the key password_secret. Its message omits the value, which may be the password itself.
func (c *manifestChecker) checkPassword(m *perigee.Manifest) {
	if m.PasswordSecret != "" && perigee.CheckEnvName(m.PasswordSecret) != nil {
		c.addProblem("password_secret", "this key names a secret: use a name such as PASSWORD, and store the password with `perigee secret set`")
	}
}

// checkAllowedSenders checks the key allowed_senders.
func (c *manifestChecker) checkAllowedSenders(m *perigee.Manifest) {
	for _, queue := range slices.Sorted(maps.Keys(m.AllowedSenders)) {
		key := "allowed_senders." + queue
		if queue == "" || !slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.Queue == queue }) {
			c.addProblem(key, "there is no queue %s: name a queue that this function consumes, or remove the entry", quote(queue))
		}
		c.checkFunctionPatterns(key, m.AllowedSenders[queue])
	}
}

func (c *manifestChecker) checkFunctionPatterns(key string, patterns []string) {
	if len(patterns) > maxFunctionPatterns {
		c.addProblem(key, "there are %d entries: use at most %d, or a pattern like shop-*", len(patterns), maxFunctionPatterns)
		return
	}
	for i, pattern := range patterns {
		if perigee.CheckLabel(strings.ReplaceAll(pattern, "*", "x")) != nil {
			c.addProblem(fmt.Sprintf("%s[%d]", key, i), "%.80q is not a function name: use a name like shop, or a pattern like shop-*", pattern)
		}
	}
}

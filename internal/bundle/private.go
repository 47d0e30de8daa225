package bundle

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
)

const maxAllowedCallers = 100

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
	if len(m.AllowedCallers) > maxAllowedCallers {
		c.addProblem("allowed_callers", "there are %d entries: use at most %d, or a pattern like shop-*", len(m.AllowedCallers), maxAllowedCallers)
		return
	}
	for i, pattern := range m.AllowedCallers {
		if perigee.CheckLabel(strings.ReplaceAll(pattern, "*", "x")) != nil {
			c.addProblem(fmt.Sprintf("allowed_callers[%d]", i), "%.80q is not a function name: use a name like shop, or a pattern like shop-*", pattern)
		}
	}
}

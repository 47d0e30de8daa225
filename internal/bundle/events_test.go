package bundle

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

// These triggers are valid, but must wait until every node has been upgraded.
func TestNewerTriggerKindsRequireAllNodesUpgraded(t *testing.T) {
	for _, on := range [][]perigee.Trigger{
		{{Cron: "@daily"}},
		{{State: "b", Prefix: "заказы/"}, {State: "b", Prefix: "товары/"}},
		{{State: "b", Prefix: "a"}, {State: "b", Prefix: "a/"}},
		{{Webhook: "github", Secret: "S", Path: "/a.b"}, {Webhook: "github", Secret: "S", Path: "/a/b"}},
	} {
		m := &perigee.Manifest{On: on, State: map[string]perigee.Bucket{"b": {}}}
		var c manifestChecker
		if c.checkTriggers(m); c.problems.Err() != nil {
			t.Errorf("%v: %v", on, c.problems.Err())
		}
	}
}

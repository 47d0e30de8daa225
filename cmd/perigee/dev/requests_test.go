package dev

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestOnlySuccessfulEventsOfWorkflowsAreHidden(t *testing.T) {
	index := "/" + perigee.WorkflowClass("order") + "/.index"
	for _, c := range []struct {
		request admin.Request
		hidden  bool
	}{
		{admin.Request{Node: "fra-1", Path: index, Status: 200}, true},
		{admin.Request{Node: "fra-1", Path: index, Status: 500}, false},
		{admin.Request{Node: "fra-1", Path: index, Status: 200, Host: "shop.localhost"}, false},
		{admin.Request{Node: "fra-1", Path: "/Cart/anna", Status: 200}, false},
	} {
		if got := isWorkflowInternal(&c.request); got != c.hidden {
			t.Errorf("%+v: got %t", c.request, got)
		}
	}
}

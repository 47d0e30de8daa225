package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestPromotionCoversOnlyTheCellsWithoutAMajority(t *testing.T) {
	const up, down = `{"voter": true, "current": true}`, `{"voter": true}`
	var s admin.State
	err := json.Unmarshal([]byte(`{"cells": {
		"chat@1": {"replication": {"primary": "a"}},
		"chat@2": {"replication": {"replicas": [`+up+`,`+up+`,`+down+`]}},
		"chat@3": {},
		"chat@4": {"replication": {"replicas": [`+up+`,`+down+`,`+down+`]}},
		"other@1": {}}}`), &s)
	if err != nil {
		t.Fatal(err)
	}
	if got := cellsWithoutMajority(s, "chat@4"); got != nil {
		t.Errorf("the name of one cell selects %v", got)
	}
	errNoCopy := errors.New("no copy")
	cells, err := promoteCells(t.Context(), cellsWithoutMajority(s, "chat"), func(_ context.Context, name string, _ perigee.NodeID, _ bool) (admin.Promotion, error) {
		if name == "chat@3" {
			return admin.Promotion{}, errNoCopy
		}
		return admin.Promotion{Outcome: admin.PromotionDone}, nil
	})
	if !errors.Is(err, errNoCopy) || !slices.Equal(cells.names(), []string{"chat@4"}) {
		t.Errorf("promoted %v with the error %v, want chat@4 and the error of chat@3", cells.names(), err)
	}
}

package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

const maxDrainOrderBytes = 1 << 10

func readDrainOrder(r *http.Request) (order admin.DrainOrder, err error) {
	if err := json.NewDecoder(io.LimitReader(r.Body, maxDrainOrderBytes)).Decode(&order); err != nil {
		return order, fmt.Errorf("read the order to drain: %w", err)
	}
	return order, nil
}

// serveDrain passes an order on to its node, which the operator may be unable to reach. It reports whether that has drained.
func (api *Removals) serveDrain(r *http.Request) (any, error) {
	order, err := readDrainOrder(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), peercall.AskTime)
	defer cancel()
	b, _ := json.Marshal(order) // only strings and bytes
	if b, err = peercall.Post(ctx, api.Control(order.Node), "/removal-drain", b); err != nil {
		return nil, err
	}
	var drained bool
	err = json.Unmarshal(b, &drained)
	return drained, err
}

// serveNodeDrain checks the signature, because a member alone must not be able to take another one out of service.
func (api *Removals) serveNodeDrain(w http.ResponseWriter, r *http.Request) {
	order, err := readDrainOrder(r)
	if err != nil || !api.isOperatorsOrder(order) {
		http.Error(w, "the order to drain is not signed by an operator for this process", http.StatusForbidden)
		return
	}
	peercall.WriteJSON(w, http.StatusOK, api.Drain())
}

func (api *Removals) isOperatorsOrder(order admin.DrainOrder) bool {
	v := api.View()
	self := v.Observed.Nodes[api.ID()]
	if self == nil || !order.IsFor(v.Desired.Cluster, self.ID, self.Incarnation) {
		return false
	}
	p, known := api.Gossip.Person(record.KeyIDOf(order.Key))
	return known && p.Role == record.TokenOperator
}

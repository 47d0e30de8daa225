package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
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

var drainMethod = peercall.Method[admin.DrainOrder, bool]{Route: "POST /removal-drain", MaxRequest: maxDrainOrderBytes, Timeout: peercall.AskTime}

// serveDrain passes an order on to its node, which the operator may be unable to reach. It reports whether that has drained.
func (api *Removals) serveDrain(r *http.Request) (any, error) {
	order, err := readDrainOrder(r)
	if err != nil {
		return nil, err
	}
	return drainMethod.Send(r.Context(), api.Control(order.Node), order)
}

// drainLocally checks the signature, because a member alone must not be able to take another one out of service.
func (api *Removals) drainLocally(_ context.Context, _ perigee.NodeClaims, order admin.DrainOrder) (bool, error) {
	if !api.isOperatorsOrder(order) {
		return false, peercall.WithStatus(http.StatusForbidden, errors.New("the order to drain is not signed by an operator for this process"))
	}
	return api.Drain(), nil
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

package commands

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// Announce adds a command to another node's history.
var Announce = peercall.Method[command.Info, peercall.None]{Route: "POST /commands/history", MaxRequest: command.MaxArgBytes}

// CallPeer sends a call to the node that runs a command. An error with which that node answers is final, and is returned
// as a command.Refusal.
func CallPeer(ctx context.Context, peer http.RoundTripper, path string, body []byte) (command.Status, error) {
	s, err := peercall.Method[[]byte, command.Status]{Route: "POST " + path}.Send(ctx, peer, body)
	failure, ok := errors.AsType[*peercall.ResponseError](err)
	if !ok {
		return s, err
	}

	text := peercall.ErrorText(bytes.NewReader(failure.Body))
	if failure.StatusCode == http.StatusConflict {
		return s, command.Refusal(text)
	}
	return s, errors.New(text)
}

// MayRead returns the check for Poll of whether a function's output may pass through a node. The node must satisfy the
// residency under which the command started, and the current one.
func MayRead(d *perigee.Desired, function string, reader perigee.NodeClaims) func(residency []string) bool {
	inside := func(residency []string) bool {
		_, ok := placement.WithinResidency(residency, reader, d.Regions)
		return ok
	}
	return func(residency []string) bool {
		fn := d.Functions[function]
		return inside(residency) && (fn == nil || inside(fn.Policy().Residency))
	}
}

// CheckPlacement returns an error if a node may not run the commands of a function.
func CheckPlacement(d *perigee.Desired, function string, node perigee.NodeClaims) error {
	fn := d.Functions[function]
	if fn == nil {
		return fmt.Errorf("the function %s does not exist", function)
	}
	if rule, ok := placement.Allowed(fn.Policy(), node, d.Regions); !ok {
		return fmt.Errorf("%s may not run %s: %s", node.ID, function, rule)
	}
	return nil
}

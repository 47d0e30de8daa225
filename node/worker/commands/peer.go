package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// CallPeer sends a call to the node that runs a command, which answers with Reply.
func CallPeer(ctx context.Context, peer http.RoundTripper, path string, body []byte) (s command.Status, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, bytes.NewReader(body))
	if err != nil {
		return s, err
	}
	resp, err := peer.RoundTrip(r)
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return s, json.NewDecoder(io.LimitReader(resp.Body, peercall.MaxAnswer)).Decode(&s)
	case http.StatusConflict:
		return s, command.Refusal(peercall.ErrorText(resp.Body))
	}
	return s, errors.New(peercall.ErrorText(resp.Body))
}

// Reply answers a peer's call. An error is final.
func Reply(w http.ResponseWriter, s command.Status, err error) {
	if err != nil {
		peercall.Done(w, err)
		return
	}
	peercall.WriteJSON(w, http.StatusOK, s)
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

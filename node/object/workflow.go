package object

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/workflow"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// The instances of a Workflow are objects, whose code is in runtime/lang/js/workflows. Deployed programs contain their side of
// the names and formats in this file.

const (
	// plainJSON precedes a value that is encoded as JSON, and typedJSON any other (js/platform/clone.ts).
	plainJSON = "1"
	typedJSON = "2"
	// thrownHead precedes the exception of a session's first call (js/rpc/session.ts).
	thrownHead = "[2,1]\n"
	// An interrupted call is repeated this often, which outlasts a failover.
	workflowCallAttempts = 5
	workflowCallPause    = 500 * time.Millisecond
)

// WorkflowError is an instance's refusal of a request. Code is Cloudflare's, such as instance.not_found.
type WorkflowError struct{ Code, Message string }

func (e *WorkflowError) Error() string { return e.Message }

var errInterrupted = errors.New("the call was interrupted")

// CallWorkflow sends a request to an instance of one of m's Workflows, or to their index. The request and the reply are JSON, as
// js/workflows/protocol.ts describes them.
func (s *Service) CallWorkflow(ctx context.Context, m *perigee.Manifest, workflow, name string, request any) (json.RawMessage, error) {
	result, err := s.callWorkflowObject(ctx, m, workflow, name, "administer", request, rand.Text()) // the token lets the instance recognize a repetition
	if err != nil {
		return nil, err
	}

	var text string
	var reply struct{ Refusal *WorkflowError }
	err = json.Unmarshal(bytes.TrimPrefix(result, []byte(plainJSON)), &text)
	if err := cmp.Or(err, json.Unmarshal([]byte(text), &reply)); err != nil {
		return nil, fmt.Errorf("decode the reply of the Workflow %s: %w", workflow, err)
	}
	if reply.Refusal != nil {
		return nil, reply.Refusal
	}
	return json.RawMessage(text), nil
}

// UnlistInstance removes an instance from the index of a Workflow, as the instance does when it is deleted.
func (s *Service) UnlistInstance(ctx context.Context, m *perigee.Manifest, name, id string) error {
	_, err := s.callWorkflowObject(ctx, m, name, workflow.IndexName, "report", id, 0)
	return err
}

// callWorkflowObject repeats an interrupted call, and returns the encoded result.
func (s *Service) callWorkflowObject(ctx context.Context, m *perigee.Manifest, workflow, name, method string, arguments ...any) ([]byte, error) {
	jurisdiction, err := objectid.ParseJurisdiction(m.Workflows[workflow].Jurisdiction)
	if err != nil {
		return nil, err
	}
	stub := mailbox.Stub{Class: perigee.WorkflowClass(workflow), Name: name}
	stub.ID = objectid.FromName(stub.Class, stub.Name, jurisdiction).String()

	var encoded bytes.Buffer
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false) // an escape has six bytes
	if err := encoder.Encode(arguments); err != nil {
		return nil, err
	}

	for attempt := 1; ; attempt++ {
		result, err := s.callMethod(ctx, m, stub, method, bytes.TrimSpace(encoded.Bytes()))
		if errors.Is(err, errInterrupted) && attempt < workflowCallAttempts && backoff.Sleep(ctx, workflowCallPause) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("call the Workflow %s: %w", workflow, err)
		}
		return result, nil
	}
}

// callMethod makes an RPC call whose arguments are a JSON array, and returns the encoded result (js/rpc/call.ts).
func (s *Service) callMethod(ctx context.Context, m *perigee.Manifest, stub mailbox.Stub, method string, arguments []byte) ([]byte, error) {
	open, err := caller{s.budgetOf(m.Name), s, m}.Find(ctx, stub)
	if err != nil {
		return nil, err
	}

	answers := make(firstAnswer, 1)
	first := mailbox.Frame{Kind: mailbox.FrameCall, Text: true, Data: append([]byte("."+method+"\n"+plainJSON), arguments...)}
	object := open(first, newRequestID(), answers)
	defer object.Deliver(mailbox.CloseFrame(websocket.CloseNormal, ""))

	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case f := <-answers:
		result, isResult := bytes.CutPrefix(f.Data, []byte("="))
		switch {
		case f.Kind == mailbox.FrameLast && isResult:
			return result, nil
		case f.Kind == mailbox.FrameRefused || f.Code == websocket.CloseRestart:
			return nil, fmt.Errorf("%w: %.300s", errInterrupted, f.Data)
		}
		return nil, fmt.Errorf("%.300s", failureIn(f.Data))
	}
}

// failureIn describes an answer that is no result: the exception of the method, or else the reason why the call was closed.
func failureIn(answer []byte) string {
	encoded, isException := bytes.CutPrefix(answer, []byte(thrownHead))
	if !isException {
		return string(answer)
	}

	// An Error is ["Error", [NAME, MESSAGE], ...].
	var kind string
	var contents [2]string
	text, isTyped := bytes.CutPrefix(encoded, []byte(typedJSON))
	if !isTyped || json.Unmarshal(text, &[2]any{&kind, &contents}) != nil || kind != "Error" {
		return "it has thrown a value that is not an Error: see `perigee logs`"
	}
	return contents[0] + ": " + contents[1]
}

// firstAnswer is a mailbox.Peer that keeps one frame.
type firstAnswer chan mailbox.Frame

// Deliver implements mailbox.Peer.
func (a firstAnswer) Deliver(f mailbox.Frame) {
	if f.Kind == mailbox.FrameAck {
		return
	}
	select {
	case a <- f:
	default:
	}
}

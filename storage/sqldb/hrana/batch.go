package hrana

import (
	"context"
	"slices"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	maxSteps = 100_000
	// maxCallBytes and maxCallSteps end a call early. A stored text can be used many times, so a batch may be far larger than
	// its request.
	maxCallBytes = 2 << 20
	maxCallSteps = 1000
)

func errTooManySteps() *Error {
	return errorf("REQUEST_TOO_LARGE", "a batch or a script may have %d statements", maxSteps)
}

// runBatch returns an error only if the batch is malformed, and has then run nothing.
func (st *stream) runBatch(ctx context.Context, b *batch) (*batchResult, *Error) {
	switch {
	case b == nil:
		return nil, errorf(codeProtocol, "the request has no batch")
	case len(b.Steps) > maxSteps:
		return nil, errTooManySteps()
	}
	for i, s := range b.Steps {
		if s.Condition != nil && !s.Condition.isValid(i) {
			return nil, errorf(codeProtocol, "the condition of step %d is unknown, or does not refer to an earlier step", i)
		}
	}
	return st.runSteps(ctx, b.Steps), nil
}

func (st *stream) runSteps(ctx context.Context, steps []step) *batchResult {
	out := &batchResult{make([]*result, len(steps)), make([]*Error, len(steps))}
	for i := 0; i < len(steps); i++ {
		if c := steps[i].Condition; c != nil && !c.holds(out, !st.inTransaction) {
			continue
		}
		first, e := st.prepare(ctx, steps[i].Stmt, st.readOnly)
		if e != nil {
			out.Errors[i] = e
			continue
		}
		call := st.extend(ctx, first, steps, i)
		st.send(ctx, call, out.Results[i:], out.Errors[i:])
		i += len(call) - 1
	}
	return out
}

// extend returns the statements that can share a call with first, which is steps[at]. A client's usual batch is a transaction
// in which each step requires the one before. That takes one round trip to the primary, and holds the lock for none.
//
// Statements outside a transaction are sent alone, because a failed call may not say which of them have committed. So is the
// COMMIT of an earlier call's transaction, because only then can it be repeated during a failover.
func (st *stream) extend(ctx context.Context, first *prepared, steps []step, at int) []*prepared {
	call, size := []*prepared{first}, first.size
	begins := !st.inTransaction && first.Verb == "BEGIN"
	if !begins && (!st.inTransaction || first.Controls) {
		return call
	}

	for i := at + 1; i < len(steps) && len(call) < maxCallSteps && steps[i].Condition.onlyRequires(i-1); i++ {
		p, e := st.prepare(ctx, steps[i].Stmt, st.readOnly || first.readOnly)
		if e != nil || size+p.size > maxCallBytes {
			break
		}
		endsOwnTransaction := begins && p.endsTransaction()
		if p.Controls && !endsOwnTransaction {
			break
		}

		call, size = append(call, p), size+p.size
		if p.Controls {
			break
		}
	}
	return call
}

// send runs statements until one fails, and records their outcomes.
func (st *stream) send(ctx context.Context, call []*prepared, results []*result, failures []*Error) {
	req := &sqlapi.Request{Types: true, Transaction: st.inTransaction}
	for _, p := range call {
		req.Statements = append(req.Statements, p.Statement)
	}
	resp := st.conn.Run(ctx, req)

	succeeded, lost := len(resp.Results), false
	if resp.Error != nil {
		succeeded = min(succeeded, len(call)-1)
		failures[succeeded] = errorOf(resp.Error)
		// For the client, a transaction that the service has ended stays open until the client ends it too.
		wasInTransaction := st.inTransaction || succeeded > 0
		lost = resp.Error.Reason != "" && wasInTransaction && !call[succeeded].endsTransaction()
	}

	for i := range succeeded {
		results[i], failures[i] = st.convert(call[i], &resp.Results[i])
	}

	if succeeded > 0 && call[0].Verb == "BEGIN" {
		st.readOnly = call[0].readOnly
	}
	st.inTransaction = resp.Transaction || lost
	st.readOnly = st.readOnly && st.inTransaction
}

// condition decides whether a step of a batch runs.
type condition struct {
	Type  string       `json:"type"`
	Step  *int         `json:"step"`
	Cond  *condition   `json:"cond"`
	Conds []*condition `json:"conds"`
}

func (c *condition) isValid(earlierSteps int) bool {
	if c == nil {
		return false
	}
	switch c.Type {
	case "ok", "error":
		return c.Step != nil && *c.Step >= 0 && *c.Step < earlierSteps
	case "not":
		return c.Cond.isValid(earlierSteps)
	case "and", "or":
		return !slices.ContainsFunc(c.Conds, func(c *condition) bool { return !c.isValid(earlierSteps) })
	}
	return c.Type == "is_autocommit"
}

func (c *condition) holds(out *batchResult, autocommit bool) bool {
	switch c.Type {
	case "ok":
		return out.Results[*c.Step] != nil
	case "error":
		return out.Errors[*c.Step] != nil
	case "not":
		return !c.Cond.holds(out, autocommit)
	case "and":
		return !slices.ContainsFunc(c.Conds, func(c *condition) bool { return !c.holds(out, autocommit) })
	case "or":
		return slices.ContainsFunc(c.Conds, func(c *condition) bool { return c.holds(out, autocommit) })
	}
	return autocommit
}

// onlyRequires reports whether, within a transaction, the condition holds exactly if a step has succeeded. c may be nil.
func (c *condition) onlyRequires(step int) bool {
	switch {
	case c == nil:
		return false
	case c.Type == "and" && len(c.Conds) == 2:
		return c.Conds[0].onlyRequires(step) && c.Conds[1].Type == "not" && c.Conds[1].Cond.Type == "is_autocommit"
	}
	return c.Type == "ok" && *c.Step == step
}

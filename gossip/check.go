package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// validateSubmission parses submitted records and returns the first reason to reject one. It validates them together
// with the stored records, so a revision and the record that deploys it can be submitted in one batch.
func (c *Core) validateSubmission(now time.Time, raws [][]byte) (_ []*recordEntry, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = newRefusedError(RuleShape, "panic while processing the records: %v", r)
		}
	}()

	var entries, unknown []*recordEntry
	seen := map[perigee.Digest]bool{}
	for _, raw := range raws {
		e, err := c.parser.parseUnverified(raw)
		if err != nil {
			return nil, err
		}
		if err := c.quarantineErr(e.id); err != nil { // processing this record has crashed the node before
			return nil, err
		}
		if seen[e.id] {
			continue
		}
		seen[e.id] = true
		entries = append(entries, e)
		if !c.Holds(e.id) {
			unknown = append(unknown, e)
		}
	}

	// These checks use the state before the batch, and those below the state with it. checkTimestamp refuses future
	// timestamps, and most records while this node's own clock is skewed. checkNotRevoked refuses a revoked author even if
	// the record is dated before the revocation, and also non-members and records from before a restore.
	for _, e := range unknown {
		if err := cmp.Or(c.clock.checkTimestamp(e, now), c.state.auth.checkNotRevoked(e)); err != nil {
			return nil, err.withRecord(e.id)
		}
	}

	j := c.validatorIncluding(unknown)
	for _, e := range unknown {
		if err := j.validate(e); err != nil {
			return nil, c.explainEarlyTimestamp(j.auth, e, err).withRecord(e.id)
		}
		if err := j.checkLevel(e); err != nil { // only a node that can validate such a record may introduce it
			return nil, err.withRecord(e.id)
		}
		if err := c.checkDomainSubmission(e); err != nil {
			return nil, err.withRecord(e.id)
		}
		if err := checkOperatorLockout(j.auth, e); err != nil { // an operator revokes their own key, or the last one
			return nil, err.withRecord(e.id)
		}
		if err := checkRedemptionConflict(c.state.auth, j.auth, e); err != nil {
			return nil, err.withRecord(e.id)
		}
	}
	return entries, nil
}

// validatorIncluding returns a validator for the stored records plus the given entries.
func (c *Core) validatorIncluding(more []*recordEntry) recordValidator {
	c.unarchiveIfNeeded(more)
	f := c.state
	j := recordValidator{auth: f.auth, findDeployPointer: f.findDeployPointer}
	if slices.ContainsFunc(more, (*recordEntry).isAuthRecord) {
		governing := slices.Clone(c.records.authRecords)
		for _, e := range more {
			if e.isAuthRecord() {
				governing = insertSorted(governing, e)
			}
		}
		j.auth = newAuthState(f.auth.genesis, governing, c.records.archivedLogins)
	}
	beside := map[perigee.Digest]*recordEntry{}
	j.findRevision = func(function string, id perigee.Digest) *recordEntry {
		if e := beside[id]; e != nil && e.functionName() == function {
			return e
		}
		return f.findRevision(function, id)
	}
	for _, e := range more {
		if e.rec.Kind == record.KindRevision && j.validate(e) == nil {
			beside[e.id] = e
		}
	}
	return j
}

// explainEarlyTimestamp replaces the "unknown key" error if an authorization record is timestamped before its key's
// login. The key is known in that case, and the likely cause is clock skew.
func (c *Core) explainEarlyTimestamp(auth *authState, e *recordEntry, err *RefusedError) *RefusedError {
	if !e.isAuthRecord() || err.Rule != RuleAuthor || len(auth.grantsOf(e.rec.Key)) == 0 {
		return err
	}
	return newRefusedError(RuleClock, "the record's timestamp is %s, before key %s was authorized: run the command again; if the error persists, correct the clock of the node you are connected to (NTP)",
		formatTime(e.rec.HLC.Time()), e.rec.Key)
}

// checkRedemptionConflict rejects a token redemption whose earlier timestamp would invalidate one that was already
// accepted and acknowledged to a client.
func checkRedemptionConflict(before, after *authState, e *recordEntry) *RefusedError {
	if _, ok := e.body.(*record.Redeem); !ok || before == after {
		return nil
	}
	for id, verdict := range before.rejectionByRecord {
		if verdict == nil && after.rejectionByRecord[id] != nil {
			return newRefusedError(RuleUsed, "another request used the same token or node name at the same moment: a token works once, ask an operator for a new one")
		}
	}
	return nil
}

// checkStoredRecordsTookEffect checks that newly stored records changed the state as intended. A conflicting record may
// have arrived while they were being written.
func (c *Core) checkStoredRecordsTookEffect(entries []*recordEntry) error {
	j := recordValidator{c.state.auth, c.state.findRevision, c.state.findDeployPointer}
	for _, e := range entries {
		if err := c.quarantineErr(e.id); err != nil {
			return err
		}
		if err := j.validate(e); err != nil {
			return err.withRecord(e.id).withSuffix(" (the record was stored but has no effect because a conflicting record came first)")
		}
	}
	return nil
}

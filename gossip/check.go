package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// check parses submitted records and returns the first reason to reject one. It validates them together with the stored
// records, so a revision and its pointer can be submitted in one batch.
func (c *Core) check(now time.Time, raws [][]byte) (_ []*entry, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = refuse(RuleShape, "panic while processing the records: %v", r)
		}
	}()
	var entries, unknown []*entry
	seen := map[perigee.Digest]bool{}
	for _, raw := range raws {
		e, err := c.parser.parse(raw)
		if err != nil {
			return nil, err
		}
		if err := c.quarantineErr(e.id); err != nil {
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
	for _, e := range unknown {
		if err := cmp.Or(c.clock.checkStamp(e, now), c.state.auth.checkNotRevoked(e)); err != nil {
			return nil, err.withRecord(e.id)
		}
	}
	j := c.validatorWith(unknown)
	for _, e := range unknown {
		if err := j.validate(e); err != nil {
			return nil, c.explainEarlyTimestamp(j.auth, e, err).withRecord(e.id)
		}
		if err := checkLockout(j.auth, e); err != nil {
			return nil, err.withRecord(e.id)
		}
		if err := checkDisplacement(c.state.auth, j.auth, e); err != nil {
			return nil, err.withRecord(e.id)
		}
	}
	return entries, nil
}

// validatorWith returns a validator for the stored records plus the given entries.
func (c *Core) validatorWith(more []*entry) validator {
	c.unarchiveIfNeeded(more)
	f := c.state
	j := validator{auth: f.auth, pointer: f.pointer}
	if slices.ContainsFunc(more, (*entry).isAuthRecord) {
		governing := slices.Clone(c.set.authRecords)
		for _, e := range more {
			if e.isAuthRecord() {
				governing = insertSorted(governing, e)
			}
		}
		j.auth = newAuthority(f.auth.genesis, governing, c.set.logins)
	}
	beside := map[perigee.Digest]*entry{}
	j.revision = func(function string, id perigee.Digest) *entry {
		if e := beside[id]; e != nil && e.function() == function {
			return e
		}
		return f.revision(function, id)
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
func (c *Core) explainEarlyTimestamp(auth *authority, e *entry, err *RefusedError) *RefusedError {
	if !e.isAuthRecord() || err.Rule != RuleAuthor || len(auth.grantsOf(e.rec.Key)) == 0 {
		return err
	}
	return refuse(RuleClock, "the record is stamped %s, before key %s was authorized: run the command again; if the error persists, correct the clock of the node you are connected to (NTP)",
		timeText(e.rec.HLC.Time()), e.rec.Key)
}

// checkDisplacement rejects a redemption whose earlier timestamp would invalidate an effective redemption, because that
// one has already been acknowledged to a client.
func checkDisplacement(before, after *authority, e *entry) *RefusedError {
	if _, ok := e.body.(*record.Redeem); !ok || before == after {
		return nil
	}
	for id, verdict := range before.verdicts {
		if verdict == nil && after.verdicts[id] != nil {
			return refuse(RuleUsed, "the token or the node's name was used at the same moment: a token works once, ask an operator for a new one")
		}
	}
	return nil
}

// confirmEffective checks that newly stored entries are effective. A conflicting record may have arrived while they
// were being written.
func (c *Core) confirmEffective(entries []*entry) error {
	j := validator{c.state.auth, c.state.revision, c.state.pointer}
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

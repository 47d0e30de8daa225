package deploy

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// checkAccounts rejects a batch of records if it makes a revision live in an account or on a host outside its author's
// scope. It ignores malformed records, which gossip rejects.
//
// Unlike the other scope rules, this one is checked when records enter the cluster and not when gossip merges them. It
// depends on which other functions are live, so nodes would disagree about it, and it must not invalidate old records.
func (d *Deployer) checkAccounts(records ...[]byte) error {
	desired := d.cfg.Gossip.View().Desired
	for _, raw := range records {
		rec, ptr, err := decodeRecord[*record.Pointer](raw)
		if err != nil || ptr.Revision.IsZero() {
			continue
		}
		author, _ := d.cfg.Gossip.Person(rec.Key)
		if len(author.Scope.Functions)+len(author.Scope.Accounts) == 0 {
			continue
		}
		if fn := desired.Functions[ptr.Function]; fn != nil && fn.Live.ID == record.RevisionID(ptr.Revision) {
			continue // only the placement or the rollout changes
		}
		rev, err := d.findRevision(ptr.Function, ptr.Revision, records)
		if err != nil {
			return err
		}

		m := &rev.Manifest
		reason := cmp.Or(accountScopeViolation(rec.Key, author.Scope, m, desired), hostScopeViolation(rec.Key, author.Scope, m, desired))
		if reason != "" {
			return &gossip.RefusedError{Rule: gossip.RuleScope, Text: reason}
		}
	}
	return nil
}

// accountScopeViolation explains why a key's scope does not allow the account or budget of m, or returns "".
func accountScopeViolation(key perigee.KeyID, scope record.Scope, m *perigee.Manifest, d *perigee.Desired) string {
	if scope.AllowsAccount(m.Account, d) {
		return ""
	}
	if len(scope.Accounts) > 0 {
		return fmt.Sprintf("key %s may use only accounts matching %s, not %q: set `account` in the manifest, or ask an operator for a wider token",
			key, strings.Join(scope.Accounts, ", "), m.Account)
	}
	action := "declare a budget for"
	if fn := d.Functions[m.Name]; fn == nil || fn.Live.Manifest.Account != m.Account {
		action = "add a function to"
	} else if m.Budget.For != perigee.BudgetAccount {
		return "" // the function stays in its account
	}
	return fmt.Sprintf("key %s may not %s account %q, which has functions outside the key's scope: ask an operator for a token created with --accounts %s",
		key, action, m.Account, m.Account)
}

package admin

import (
	"cmp"
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
)

// Change is an entry in the cluster's history: one signed change and its author.
type Change struct {
	ID     perigee.Digest `json:"id"` // digest of the signed record
	Time   time.Time      `json:"time"`
	Action Action         `json:"action"`
	// Key is the key that signed the change. For a login or a join, it is the key that created the token. It is ""
	// for a failed rollout, the automatic rollback of a traffic split and the automatic move of a primary. For a command about
	// state that used a node's admin socket, it is "socket:" and that node.
	Key perigee.KeyID `json:"key"`
	// KeyName is the current name of Key, or "" if it has none.
	KeyName  string `json:"key_name,omitempty"`
	Function string `json:"function,omitempty"` // "" for a change to the cluster
	// Revision is the function's live revision after the change, and Previous is the one before it, if that differs.
	Revision perigee.RevisionID `json:"revision,omitempty"`
	Previous perigee.RevisionID `json:"previous,omitempty"`
	// Target is the name of the secret, node or region, or the ID of the key or token, that was changed.
	Target string `json:"target,omitempty"`
	// TargetName is the current name of the key or token in Target, or "" if it has none.
	TargetName string `json:"target_name,omitempty"`
	// Detail has further facts in plain text, such as the new placement rules. It never contains a secret's value.
	Detail string `json:"detail,omitempty"`
	// Failed is set if the rollout of Revision, which this change made live, failed afterwards.
	Failed bool `json:"failed,omitempty"`
}

// Author returns the name of the key that signed the change, or its ID if it has no name. It returns
// "(automatic)" if no key signed it.
func (c Change) Author() string { return cmp.Or(c.KeyName, string(c.Key), "(automatic)") }

// Description describes the change without its author and time, such as "deployed shop 3f9a1b2c".
func (c Change) Description() string {
	target, revision := c.Target, c.Function+" "+string(c.Revision)
	if c.TargetName != "" {
		target = c.TargetName + " (" + c.Target + ")"
	}

	text, known := map[Action]string{
		ActionDeploy:          "deployed " + revision,
		ActionRollback:        "rolled back " + c.Function + " to " + string(c.Revision),
		ActionPromote:         "promoted " + revision,
		ActionRolloutFailed:   "stopped the failed rollout of " + c.Function + " " + c.Target,
		ActionSplit:           "split the traffic of " + c.Function,
		ActionPlacement:       "changed the placement of " + c.Function,
		ActionRemove:          "removed " + c.Function,
		ActionSecretSet:       "set secret " + target + " of " + c.Function,
		ActionSecretRemove:    "removed secret " + target + " of " + c.Function,
		ActionPause:           "paused " + target + " of " + c.Function,
		ActionResume:          "resumed " + target + " of " + c.Function,
		ActionDomainAdd:       "added domain " + target + " to " + c.Function,
		ActionDomainRemove:    "removed domain " + target + " from " + c.Function,
		ActionCachePurge:      "purged the cache of " + cmp.Or(c.Function, "all functions"),
		ActionCommandStart:    "started command " + target + " of " + revision,
		ActionCommandEnd:      "ended command " + target + " of " + revision,
		ActionStateMove:       "moved the state of " + c.Function + " to " + target,
		ActionStateAuto:       "let the state of " + c.Function + " follow its traffic",
		ActionStateRestore:    "restored the data of " + c.Function + " from a backup",
		ActionStateCopy:       "copied the data of " + c.Function + " to " + target,
		ActionStoreDrop:       "deleted " + target + " of " + c.Function,
		ActionSQLCreate:       "created database " + target + " of " + c.Function,
		ActionSQLImport:       "imported database " + target + " of " + c.Function,
		ActionSQLRestore:      "restored database " + target + " of " + c.Function,
		ActionSQLMigrate:      "migrated database " + target + " of " + c.Function,
		ActionSQLEraseHistory: "erased the history of database " + target + " of " + c.Function,
		ActionSQLDelete:       "deleted database " + target + " of " + c.Function,
		ActionObjectMove:      "moved a " + target + " object of " + c.Function,
		ActionObjectAuto:      "let a " + target + " object of " + c.Function + " follow its users",
		ActionObjectDelete:    "deleted a " + target + " object of " + c.Function,
		ActionObjectsImport:   "imported " + target + " objects of " + c.Function,
		ActionObjectsDrop:     "deleted all " + target + " objects of " + c.Function,
		ActionTokenCreate:     "created token " + target,
		ActionTokenRevoke:     "revoked token " + target,
		ActionKeyAdd:          "added key " + target,
		ActionKeyRename:       "renamed key " + c.Target, // Detail has the new name
		ActionKeyRevoke:       "revoked key " + target,
		ActionNodeJoin:        "added node " + target,
		ActionNodeRemove:      "removed node " + target,
		ActionRegionSet:       "defined region " + target,
		ActionBackupCreate:    "took a backup from " + target,
		ActionBackupEnable:    "enabled continuous backup to " + target,
		ActionBackupDisable:   "disabled continuous backup to " + target,
		ActionClusterInit:     "created the cluster",
		ActionClusterRestore:  "restored the cluster from a backup",

		ActionWorkflowTerminate:      "terminated an instance of Workflow " + target + " of " + c.Function,
		ActionWorkflowPause:          "paused an instance of Workflow " + target + " of " + c.Function,
		ActionWorkflowResume:         "resumed an instance of Workflow " + target + " of " + c.Function,
		ActionWorkflowResumeRestored: "resumed the restored instances of Workflow " + target + " of " + c.Function,
		ActionWorkflowDelete:         "deleted an instance of Workflow " + target + " of " + c.Function,
		ActionWorkflowRestart:        "restarted an instance of Workflow " + target + " of " + c.Function,
	}[c.Action]
	if !known {
		text = string(c.Action) + " " + cmp.Or(c.Function, target)
	}

	if c.Failed {
		text += " (rollout failed)"
	}
	if c.Detail != "" {
		text += ": " + c.Detail
	}
	return text
}

// Action is the type of a change. The values are stable, and later releases may add more.
type Action string

// The actions that concern a function.
const (
	ActionDeploy       Action = "deploy"   // a new revision became live
	ActionRollback     Action = "rollback" // an older revision became live again, or a split ended without a promotion
	ActionPromote      Action = "promote"  // an existing revision that is not older became live, or got all traffic
	ActionSplit        Action = "split"    // a traffic split began or changed
	ActionPlacement    Action = "placement"
	ActionRemove       Action = "remove"
	ActionSecretSet    Action = "secret_set"
	ActionSecretRemove Action = "secret_remove"
	ActionDomainAdd    Action = "domain_add"
	ActionDomainRemove Action = "domain_remove"
	ActionCachePurge   Action = "cache_purge"
	ActionCommandStart Action = "command_start" // a one-off command or a release command began; Target identifies it
	ActionCommandEnd   Action = "command_end"

	// Target describes the schedules or queues, such as `queue "mail"`.
	ActionPause  Action = "pause"
	ActionResume Action = "resume"

	// ActionRolloutFailed is automatic. Target is the revision that failed, and Revision is the one that serves instead, if any.
	ActionRolloutFailed Action = "rollout_failed"

	ActionStateMove Action = "state_move" // the primary of the function's state moved to the node in Target
	ActionStateAuto Action = "state_auto" // the primary may follow its traffic again

	ActionStateRestore Action = "state_restore" // a backup replaced the function's state
	ActionStateCopy    Action = "state_copy"    // the function's data was copied to the preview in Target
	ActionStoreDrop    Action = "store_drop"    // Target is the kind and the name, such as "bucket carts"

	// Target is the name of the database. Statements are not recorded.
	ActionSQLCreate       Action = "sql_create"
	ActionSQLImport       Action = "sql_import"
	ActionSQLRestore      Action = "sql_restore"
	ActionSQLMigrate      Action = "sql_migrate"
	ActionSQLEraseHistory Action = "sql_erase_history"
	ActionSQLDelete       Action = "sql_delete"

	// Target is the class or the namespace. The name and the ID of an object are not recorded.
	ActionObjectMove    Action = "object_move"
	ActionObjectAuto    Action = "object_auto"
	ActionObjectDelete  Action = "object_delete"
	ActionObjectsImport Action = "objects_import"
	ActionObjectsDrop   Action = "objects_drop"

	// Target is the Workflow. The ID of an instance is not recorded.
	ActionWorkflowPause          Action = "workflow_pause"
	ActionWorkflowResume         Action = "workflow_resume"
	ActionWorkflowResumeRestored Action = "workflow_resume_restored"
	ActionWorkflowDelete         Action = "workflow_delete"
	ActionWorkflowTerminate      Action = "workflow_terminate"
	ActionWorkflowRestart        Action = "workflow_restart"
)

// The actions that concern the cluster.
const (
	ActionTokenCreate    Action = "token_create"
	ActionTokenRevoke    Action = "token_revoke"
	ActionKeyAdd         Action = "key_add" // a token was redeemed for a key
	ActionKeyRename      Action = "key_rename"
	ActionKeyRevoke      Action = "key_revoke"
	ActionNodeJoin       Action = "node_join"
	ActionNodeRemove     Action = "node_remove"
	ActionRegionSet      Action = "region_set"
	ActionBackupCreate   Action = "backup_create" // Target is the node that wrote the file
	ActionBackupEnable   Action = "backup_enable"
	ActionBackupDisable  Action = "backup_disable"
	ActionClusterInit    Action = "cluster_init"
	ActionClusterRestore Action = "cluster_restore"
)

// HistoryQuery selects changes. The zero value selects all that the caller's key may see.
type HistoryQuery struct {
	Function string    // "" = all functions and the cluster; the function may have been removed
	Key      string    // the author's key ID or name; "" = all authors
	Since    time.Time // inclusive; zero = no lower bound
	Until    time.Time // exclusive; zero = no upper bound
	Limit    int       // maximum number of changes, counted from the newest; 0 = no limit
}

// History is the result of a HistoryQuery.
type History struct {
	Changes []Change `json:"changes"`        // newest first
	More    bool     `json:"more,omitempty"` // older changes were omitted because of the limit
}

// History lists who changed what. An operator key sees all changes. A deploy key sees the changes to the functions in
// its scope. The queried node answers from its own disk, so the call is cheap enough to poll.
func (c *Client) History(ctx context.Context, q HistoryQuery) (History, error) {
	v := url.Values{"function": {q.Function}, "key": {q.Key}, "limit": {strconv.Itoa(q.Limit)}}
	for name, t := range map[string]time.Time{"since": q.Since, "until": q.Until} {
		if !t.IsZero() {
			v.Set(name, t.Format(time.RFC3339Nano))
		}
	}
	return c.get[History](ctx, "/v1/history?"+v.Encode())
}

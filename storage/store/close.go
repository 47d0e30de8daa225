package store

import "slices"

// closeIfEmpty is a condition of OpSetPrimary, like finishRestore.
const closeIfEmpty = "close if empty"

// CloseOp returns the operation after which every command fails with GroupClosed. It must be alone in its command, and fails
// with ConditionFailed if the database has anything to keep.
func CloseOp() Op { return Op{Kind: OpSetPrimary, IfMatch: []string{closeIfEmpty}} }

func (c *Command) closes() bool {
	return len(c.Ops) == 1 && c.Ops[0].Kind == OpSetPrimary && slices.Contains(c.Ops[0].IfMatch, closeIfEmpty)
}

// close applies CloseOp at an index of the log.
func (tx *Tx) close(index uint64) Failure {
	s := tx.Settings()
	stores := len(tx.Buckets()) + len(tx.Databases()) + len(tx.BlobStores()) + len(tx.Namespaces())
	if stores > 0 || len(s.Cells.All()) > 0 || s.Restore.Pending {
		return ConditionFailed
	}

	s.ClosedAt = index
	tx.SetSettings(s)
	return Succeeded
}

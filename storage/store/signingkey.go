package store

import (
	"errors"
	"time"
)

// The operations of the extension SigningKeys. Op.Bucket names a blob store, and Op.Value is the key of its signed URLs.
const (
	OpCreateSigningKey  OpKind = 60 // set the key, unless the store has one
	OpReplaceSigningKey OpKind = 61
)

// SigningKeyBytes is the length of a signing key.
const SigningKeyBytes = 32

// signingKeyExtension implements the Extension SigningKeys.
type signingKeyExtension struct{}

var signingKeyLayout = &layout{
	bit:     SigningKeys,
	firstOp: OpCreateSigningKey,
	lastOp:  OpReplaceSigningKey,
	tables:  []table{{36, "signing_keys", 3}},
	schema:  "CREATE TABLE signing_keys (id INTEGER PRIMARY KEY, store TEXT NOT NULL UNIQUE, key BLOB NOT NULL)",
}

// IsSigningKeyOp reports whether the kind is an operation of the extension SigningKeys.
func (k OpKind) IsSigningKeyOp() bool { return k == OpCreateSigningKey || k == OpReplaceSigningKey }

// SigningKey returns the key of a blob store's signed URLs, or nil.
func (tx *Tx) SigningKey(store string) []byte {
	if !tx.uses(SigningKeys) {
		return nil
	}
	for row := range tx.query("SELECT key FROM signing_keys WHERE store = ?", store) {
		return row.ColumnBlob(0, nil)
	}
	return nil
}

// dropSigningKey keeps the URLs of a deleted store from working for a new one with its name.
func (tx *Tx) dropSigningKey(store string) {
	if tx.uses(SigningKeys) {
		tx.exec("DELETE FROM signing_keys WHERE store = ?", store)
	}
}

func (signingKeyExtension) layout() *layout { return signingKeyLayout }

func (signingKeyExtension) validate(op *Op) error {
	if op.Bucket == "" || len(op.Value) != SigningKeyBytes {
		return errors.New("a signing key has no store, or the wrong length")
	}
	return nil
}

func (signingKeyExtension) apply(tx *Tx, op *Op, _ time.Time) (OpResult, Failure) {
	if op.Kind == OpReplaceSigningKey || tx.SigningKey(op.Bucket) == nil {
		tx.use(SigningKeys)
		tx.exec("INSERT OR REPLACE INTO signing_keys VALUES (?, ?, ?)", tx.queryInt("SELECT max(id) FROM signing_keys")+1, op.Bucket, op.Value)
	}
	return OpResult{}, Succeeded
}

// salvage leaves the keys out, because a damaged copy may lack a revocation. The next signature creates a new key.
func (signingKeyExtension) salvage(_, _ *DB) (int, error) { return 0, nil }

func (signingKeyExtension) grows(*Op) bool          { return false }
func (signingKeyExtension) isUserWrite(op *Op) bool { return op.Kind == OpReplaceSigningKey }
func (signingKeyExtension) sweep(*Tx, time.Time)    {}
func (signingKeyExtension) nextSweep(*Tx) time.Time { return time.Time{} }
func (signingKeyExtension) size(*Tx) int64          { return 0 }

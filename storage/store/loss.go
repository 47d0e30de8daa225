package store

// Loss says how much of a bucket, a database, a blob store or a namespace Salvage could not read.
type Loss struct {
	Extension Extension `json:"extension,omitempty"` // 0 for a bucket
	Name      string    `json:"name"`
	Count     int       `json:"count"` // keys, pages or objects
}

const lossesName = "losses"

// Losses returns what was missing after the last Salvage in the history of this database.
func (tx *Tx) Losses() (list []Loss) {
	tx.Meta(lossesName, &list)
	return list
}

// noteLoss records a loss in the result of a Salvage, unless its count is zero.
func (db *DB) noteLoss(l Loss) error {
	if l.Count <= 0 {
		return nil
	}
	return db.Update(NoSync, func(tx *Tx) error { tx.SetMeta(lossesName, append(tx.Losses(), l)); return nil })
}

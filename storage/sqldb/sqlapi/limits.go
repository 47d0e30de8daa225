package sqlapi

// The limits of the nodes' SQLite that stored data can exceed.
const (
	MaxRowBytes       = 4 << 20
	MaxStatementBytes = 1 << 20
)

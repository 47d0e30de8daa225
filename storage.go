package perigee

// Database configures a replicated SQLite database, which is stored where the function's placement allows.
type Database struct {
	File    string `toml:"file" json:"file,omitempty"`       // path at which a Python or Go program opens it; "" = none
	Binding string `toml:"binding" json:"binding,omitempty"` // name in a JavaScript program's env; "" = the database's name
	Size    Bytes  `toml:"size" json:"size,omitempty"`       // size limit; 0 = the default

	Migrations      string `toml:"migrations" json:"migrations,omitempty"`             // directory of SQL files that a deploy applies; "" = none
	MigrationsTable string `toml:"migrations_table" json:"migrations_table,omitempty"` // table that records them; "" = d1_migrations

	ID               string   `toml:"id" json:"id,omitempty"`                               // Wrangler's database_id; only one function may own a database with this ID
	Function         string   `toml:"function" json:"function,omitempty"`                   // the function that owns the database; "" = this one
	AllowedFunctions []string `toml:"allowed_functions" json:"allowed_functions,omitempty"` // other functions that may bind it; * is a wildcard
}

// BlobStore configures a store of files, which is kept where the function's placement allows.
type BlobStore struct {
	Binding string `toml:"binding" json:"binding,omitempty"` // name in a JavaScript program's env; "" = the store's name
	Store   string `toml:"store" json:"store,omitempty"`     // "s3:NAME" for an S3 service of the node configuration; "" = stored on the Perigee nodes
	Size    Bytes  `toml:"size" json:"size,omitempty"`       // size limit on the Perigee nodes; 0 = the default
}

package reqctx

import "context"

// This file tells the SQL service that a gateway has placed a request beside a tenant's database. The gateway's cache may
// describe an earlier database of that name, with another jurisdiction.

type databaseKey struct{ function, database string }

// WithDatabase returns the context of a request that was placed beside a function's database, such as tenants/acme.
func WithDatabase(ctx context.Context, function, database string) context.Context {
	return context.WithValue(ctx, databaseKey{function, database}, true)
}

// IsPlacedFor reports whether the request was placed beside a function's database.
func IsPlacedFor(ctx context.Context, function, database string) bool {
	return ctx.Value(databaseKey{function, database}) != nil
}

package reqctx

import "context"

// This file tells the SQL service that a gateway has placed a request beside a tenant's database. The gateway's cache may
// describe an earlier database of that name, with another jurisdiction.

type databaseKey struct{ function string }

// WithDatabase returns the context of a request that was placed beside a function's database, such as tenants/acme.
func WithDatabase(ctx context.Context, function, database string) context.Context {
	return context.WithValue(ctx, databaseKey{function}, database)
}

// DatabaseOf returns the database of a function beside which the request was placed, or "".
func DatabaseOf(ctx context.Context, function string) string {
	database, _ := ctx.Value(databaseKey{function}).(string)
	return database
}

type jurisdictionKey struct{}

// WithJurisdiction returns the context of a request whose database confines it to a group of regions.
func WithJurisdiction(ctx context.Context, group string) context.Context {
	return context.WithValue(ctx, jurisdictionKey{}, group)
}

// Jurisdiction returns the group of regions that the request's log lines must not leave, or "". A function that the request
// calls on the same node inherits it.
func Jurisdiction(ctx context.Context) string {
	group, _ := ctx.Value(jurisdictionKey{}).(string)
	return group
}

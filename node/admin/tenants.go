package admin

import "github.com/perigee-edge/perigee/storage/sqldb/sqlapi"

// Tenant describes the database of one tenant, with its place if that is known.
type Tenant struct {
	sqlapi.Tenant
	Site *ObjectSite `json:"site,omitempty"` // only in a list, and absent if the database's cell did not answer
	New  bool        `json:"new,omitempty"`  // the request has created it
}

// TenantPage is a part of the tenants of one declaration, sorted by name.
type TenantPage struct {
	Databases []Tenant `json:"databases"`
	Next      string   `json:"next,omitempty"` // the parameter after for the next page; "" at the end
}

package adminapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs/domains"
)

// Domains manages the domains of customers.
type Domains struct {
	*Member

	Service *domains.Service
}

func (api *Domains) serveList(r *http.Request) (any, error) {
	inScope := api.Access.ForRequest(r)
	list := api.Service.List(r.URL.Query().Get("function"), "", 0)
	return slices.DeleteFunc(list, func(d admin.Domain) bool { return inScope(d.Function) != nil }), nil
}

func (api *Domains) serveCheck(r *http.Request) (any, error) {
	return api.Service.Check(r.Context(), r.PathValue("function"), r.URL.Query().Get("host"))
}

func (api *Domains) serveChange(r *http.Request) (any, error) {
	frames, err := admin.ReadFrames(r.Body, admin.MaxDomainsPerRequest)
	if err != nil {
		return nil, err
	}
	return api.Service.Submit(context.WithoutCancel(r.Context()), api.Access.ForRequest(r), frames)
}

func isDomainRecord(raw []byte) bool {
	rec, err := record.Decode(raw)
	return err == nil && rec.Kind == record.KindDomain
}

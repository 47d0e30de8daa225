package adminapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/monitor/debugreport"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Debug serves the reports for `perigee debug`.
type Debug struct {
	*Member

	Collector *debugreport.Collector
}

func (api *Debug) handlePeers(mux *http.ServeMux) {
	mux.Handle("GET /debug-report", peercall.MembersOnly(jsonHandler(func(r *http.Request) (any, error) { return api.report(r, api.ID()) })))
}

func (api *Debug) serveReport(r *http.Request) (any, error) {
	return api.report(r, perigee.NodeID(r.PathValue("node")))
}

// report returns the report of this node, or fetches that of another one.
func (api *Debug) report(r *http.Request, node perigee.NodeID) (any, error) {
	cpuTime, err := time.ParseDuration(r.URL.Query().Get("cpu"))
	if err != nil {
		return nil, fmt.Errorf("the parameter cpu must be a duration such as 10s: %w", err)
	}
	if node == api.ID() {
		return api.Collector.Collect(r.Context(), cpuTime)
	}

	report, err := peercall.Fetch(r.Context(), api.Control(node), "/debug-report?cpu="+url.QueryEscape(cpuTime.String()))
	if err == nil && !json.Valid(report) {
		err = fmt.Errorf("the report of %s is damaged, or larger than %s", node, perigee.Bytes(peercall.MaxAnswer))
	}
	return json.RawMessage(report), err
}

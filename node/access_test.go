package node_test

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
)

// privilege ranks callers by their access to the function "shop". Each level includes the ones before it.
type privilege int

const (
	unknownKey   privilege = iota
	anyKey                 // a key for another function
	placementKey           // a placement-only key for shop
	deployKey              // a deploy key for shop
	operatorKey
	adminSocket
)

// private is the content of shop's bucket, queue, log, bundle and responses. Its residency is the EU.
const private = "customer-data"

// adminRoutes states who may use each route of the admin API. The rows run in order.
var adminRoutes = []struct {
	route    string // the registered pattern
	request  string // method and target; the default is the pattern
	trigger  string // value of the Perigee-Trigger header
	body     func(*testing.T, *admin.UserClient) []byte
	needs    privilege
	status   int  // for a permitted caller; the default is 200
	filtered bool // other keys get a list without shop instead of an error
	reads    bool // the response contains private data, except on a node outside the residency
	resident bool // a node outside the residency must reject the request
}{
	{route: "GET /v1/status", needs: anyKey},
	{route: "GET /v1/nodes", needs: anyKey},
	{route: "GET /v1/regions", needs: anyKey},
	{route: "GET /v1/revocations", needs: anyKey},
	{route: "GET /v1/rows", needs: anyKey},
	{route: "GET /v1/tokens", needs: anyKey},
	{route: "GET /v1/certs", needs: anyKey},
	{route: "GET /v1/certs/ca", needs: anyKey},
	{route: "GET /v1/functions", needs: anyKey},
	{route: "GET /v1/functions/{name}", needs: anyKey},
	{route: "GET /v1/functions/{name}/secrets", needs: anyKey},
	{route: "GET /v1/functions/{name}/leaving", needs: anyKey},
	{route: "GET /v1/functions/{name}/removed", needs: anyKey},
	{route: "GET /v1/functions/{function}/secrets/late", request: "GET /v1/functions/shop/secrets/late?since=0", needs: deployKey},
	{route: "POST /v1/functions/{function}/secrets/rules", request: "POST /v1/functions/shop/secrets/rules", needs: deployKey, status: 409},
	{route: "GET /v1/engines/{digest}", needs: anyKey},
	{route: "GET /v1/explain/route", request: "GET /v1/explain/route?url=shop.localhost", needs: anyKey},
	{route: "POST /v1/plan", needs: anyKey, status: 409},
	{route: "POST /v1/what-if", body: literalBody("{}"), needs: anyKey},
	{route: admin.InvokePath, request: "GET /v1/invoke/shop/", needs: anyKey, reads: true}, // redirected outside the residency

	{route: "GET /v1/usage", needs: deployKey, filtered: true},
	{route: "GET /v1/usage", request: "GET /v1/usage?function=shop", needs: deployKey},
	{route: "GET /v1/usage/hours", request: "GET /v1/usage/hours?{period}", needs: deployKey, filtered: true},
	{route: "GET /v1/usage/hours", request: "GET /v1/usage/hours?{period}&function=shop", needs: deployKey},
	{route: "GET /v1/traffic", request: "GET /v1/traffic?group=2", needs: deployKey, filtered: true},
	{route: "GET /v1/traffic", request: "GET /v1/traffic?function=shop", needs: deployKey},
	{route: "GET /v1/requests", request: "GET /v1/requests?last=10", needs: deployKey, filtered: true},
	{route: "GET /v1/requests", request: "GET /v1/requests?last=10&function=shop", needs: deployKey, resident: true},
	{route: "POST /v1/erase-logs", request: "POST /v1/erase-logs?function=shop&host=none.example", needs: deployKey},
	{route: "GET /v1/history", needs: placementKey, filtered: true},
	{route: "GET /v1/history", request: "GET /v1/history?function=shop", needs: placementKey},
	{route: "GET /v1/functions/{function}/hints", request: "GET /v1/functions/shop/hints", needs: deployKey},
	{route: "GET /v1/functions/{function}/routes", request: "GET /v1/functions/shop/routes", needs: deployKey},
	{route: "GET /v1/functions/{function}/startup", request: "GET /v1/functions/shop/startup", needs: deployKey},
	{route: "GET /v1/budgets", needs: deployKey, filtered: true},
	{route: "GET /v1/state", needs: deployKey, filtered: true},
	{route: "GET /v1/cron", needs: deployKey, filtered: true},
	{route: "GET /v1/queue", needs: deployKey, filtered: true},

	{route: admin.InvokePath, request: "POST /v1/invoke/shop/yearly", trigger: "cron", needs: deployKey, reads: true, resident: true},
	{route: admin.InvokePath, request: "POST /v1/invoke/shop/mail", trigger: "test", needs: deployKey, reads: true, resident: true},
	{route: "POST /v1/functions/{function}/commands", request: "POST /v1/functions/shop/commands", body: commandCall, needs: deployKey, status: 409, resident: true},
	{route: "GET /v1/functions/{function}/logs", needs: deployKey, reads: true, resident: true},
	{route: "/v1/state/{function}/{bucket}", request: "PUT /v1/state/shop/carts?uri=/anna", body: literalBody(private), needs: deployKey, status: 204, resident: true},
	{route: "/v1/state/{function}/{bucket}", request: "GET /v1/state/shop/carts?uri=/anna", needs: deployKey, reads: true, resident: true},
	{route: "/v1/state/{function}/{bucket}", request: "GET /v1/state/shop/carts?uri=/", needs: deployKey, resident: true},
	{route: "/v1/blob/{function}/{store}", request: "PUT /v1/blob/shop/files?uri=/scan", body: literalBody(private), needs: deployKey, resident: true},
	{route: "/v1/blob/{function}/{store}", request: "GET /v1/blob/shop/files?uri=/scan", needs: deployKey, reads: true, resident: true},
	{route: "/v1/blob/{function}/{store}", request: "GET /v1/blob/shop/files?uri=/", needs: deployKey, resident: true},
	{route: "/v1/s3/{function}", request: "GET /v1/s3/shop?uri=/files/scan", needs: deployKey, reads: true, resident: true},
	{route: "POST /v1/blob-move/{function}/{store}", request: "POST /v1/blob-move/shop/files?to=embedded", needs: deployKey, resident: true},
	{route: "GET /v1/state-export/{function}/{node}/{id}", needs: deployKey, reads: true, resident: true},
	{route: "GET /v1/state-replication/{function}", request: "GET /v1/state-replication/shop", needs: deployKey},
	{route: "POST /v1/state-move/{function}", request: "POST /v1/state-move/shop?to=wdc-1", needs: deployKey, status: 409},
	{route: "POST /v1/state-auto/{function}", request: "POST /v1/state-auto/shop", needs: deployKey},
	{route: "POST /v1/state-drop/{function}", request: "POST /v1/state-drop/shop?kind=sql&name=main", needs: deployKey, status: 409},
	{route: "POST /v1/state-promote/{function}", request: "POST /v1/state-promote/shop?at=wdc-1&force=1", needs: deployKey, status: 409},
	{route: "GET /v1/state-promote/{function}", request: "GET /v1/state-promote/shop?at=nowhere", needs: deployKey, status: 409},
	{route: "POST /v1/state-reinstate/{function}/{node}/{id}", request: "POST /v1/state-reinstate/shop/wdc-1/none", needs: deployKey, status: 409},
	{route: "POST /v1/state-replace/{function}", request: "POST /v1/state-replace/shop", needs: operatorKey, status: 409},
	{route: "POST /v1/state-copy/{function}", request: "POST /v1/state-copy/shop", needs: deployKey, status: 409},
	{route: "POST /v1/state-discard/{function}/{node}/{id}", request: "POST /v1/state-discard/shop/wdc-1/none", needs: deployKey, status: 409},
	{route: "POST /v1/sql/{function}/{database}/run", body: literalBody(`{"statements":[{"sql":"CREATE TABLE IF NOT EXISTS t AS SELECT '` + private + `'; SELECT * FROM t"}]}`), needs: deployKey, reads: true, resident: true},
	{route: "POST /v1/sql/{function}/{database}/migrations", body: literalBody(`[{"name":"1.sql","sql":"CREATE TABLE u (v)"}]`), needs: deployKey, resident: true},
	{route: "GET /v1/sql/{function}/{database}/migrations", needs: deployKey, resident: true},
	{route: "GET /v1/sql/{function}/{database}/bookmark", needs: deployKey, resident: true},
	{route: "GET /v1/sql/{function}/{database}/history", needs: deployKey, resident: true},
	{route: "GET /v1/sql/{function}/{database}/export", needs: deployKey, reads: true, resident: true},
	{route: "POST /v1/sql/{function}/{database}/import", body: literalBody("not a database"), needs: deployKey, status: 400, resident: true},
	{route: "POST /v1/sql/{function}/{database}/restore", request: "POST /v1/sql/shop/main/restore?at=2001-01-01T00:00:00Z", needs: deployKey, status: 409, resident: true},
	{route: "POST /v1/sql/{function}/{database}/erase-history", needs: deployKey, resident: true},
	{route: "POST /v1/sql/{function}/{database}/delete", needs: deployKey, status: 409, resident: true},
	{route: "POST /v1/sql/{function}/{database}/create", request: "POST /v1/sql/shop/tenants%2F" + private + "/create", needs: deployKey, reads: true, resident: true},
	{route: "GET /v1/sql/{function}/{database}/tenant", request: "GET /v1/sql/shop/tenants%2F" + private + "/tenant", needs: deployKey, reads: true, resident: true},
	{route: "GET /v1/sql/{function}/{database}/tenants", request: "GET /v1/sql/shop/tenants/tenants", needs: deployKey, reads: true, resident: true},
	{route: "GET /v1/sql/{function}/{database}/progress", request: "GET /v1/sql/shop/tenants/progress", needs: deployKey, resident: true},
	{route: "POST /v1/sql/{function}/{database}/erase", request: "POST /v1/sql/shop/tenants%2Fnone/erase", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/sql/{function}/{database}/erasure", request: "GET /v1/sql/shop/tenants%2Fnone/erasure", needs: deployKey, resident: true},
	{route: "GET /v1/objects/{function}", needs: deployKey, resident: true},
	{route: "GET /v1/objects/{function}/{class}", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/objects/{function}/{class}/info", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/objects/{function}/{class}/keys", needs: deployKey, status: 404, resident: true},
	{route: "POST /v1/objects/{function}/{class}/query", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/objects/{function}/{class}/export", needs: deployKey, status: 404, resident: true},
	{route: "POST /v1/objects/{function}/{class}/delete", needs: deployKey, status: 404, resident: true},
	{route: "POST /v1/objects/{function}/{class}/move", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/objects/{function}/-/cells", needs: deployKey, resident: true},
	{route: "POST /v1/objects/{function}/{class}/import", needs: deployKey, status: 404, resident: true},
	{route: "POST /v1/objects/{function}/{class}/drop", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/workflows/{function}/{workflow}", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/workflows/{function}/{workflow}/instances", needs: deployKey, status: 404, resident: true},
	{route: "GET /v1/workflows/{function}/{workflow}/instance", needs: deployKey, status: 404, resident: true},
	{route: "POST /v1/workflows/{function}/{workflow}/resume-restored", needs: deployKey, status: 404, resident: true},
	{route: "POST /v1/workflows/{function}/{workflow}/{command}", request: "POST /v1/workflows/shop/order/pause", needs: deployKey, status: 404, resident: true},
	{route: "/v1/queue/{function}/{line}", request: "POST /v1/queue/shop/mail?delay=1h", body: literalBody(private), needs: deployKey, status: 202, resident: true},
	{route: "/v1/queue/{function}/{line}", request: "GET /v1/queue/shop/mail", needs: deployKey, reads: true, resident: true},
	{route: "/v1/queue/{function}/{line}", request: "GET /v1/queue/shop/mail?do=retry", needs: deployKey, reads: true, resident: true},
	{route: "/v1/queue/{function}/{line}", request: "POST /v1/queue/shop/mail?do=retry", needs: deployKey},
	{route: "/v1/queue/{function}/{line}", request: "POST /v1/queue/shop/mail?do=purge", needs: deployKey},

	{route: "POST /v1/deploy", body: staleDeploy, needs: deployKey},
	{route: "POST /v1/engines", request: "POST /v1/engines?size=1", body: staleDeploy, needs: deployKey, status: 409},
	{route: "POST /v1/uploads", body: staleDeploy, needs: deployKey, status: 409},
	{route: "POST /v1/uploads/{node}", request: "POST /v1/uploads/none", body: staleDeploy, needs: deployKey, status: 409},
	{route: "POST /v1/layers", body: staleDeploy, needs: deployKey, status: 409},
	{route: "POST /v1/layers/{digest}", request: "POST /v1/layers/" + perigee.Digest{1}.String() + "?node=none", body: staleDeploy, needs: deployKey, status: 409},
	{route: "POST /v1/records", body: recordBody(&record.Purge{PurgeMatch: perigee.PurgeMatch{Function: "shop"}}), needs: deployKey},
	{route: "POST /v1/functions/{function}/secrets/try", request: "POST /v1/functions/shop/secrets/try", body: recordBody(&record.Secret{Function: "shop", Name: "TOKEN"}), needs: deployKey},
	{route: "POST /v1/records", body: recordBody(&record.Secret{Function: "shop", Name: "TOKEN"}), needs: deployKey},
	{route: "POST /v1/records", body: recordBody(&record.Region{Info: perigee.RegionInfo{Code: "moon"}}), needs: operatorKey},
	{route: "POST /v1/domains", body: recordBody(&record.Domain{Function: "shop", Host: "a.example", Removed: true}), needs: deployKey},
	{route: "GET /v1/domains", request: "GET /v1/domains?function=shop", needs: deployKey},
	{route: "POST /v1/functions/{function}/domains/check", request: "POST /v1/functions/shop/domains/check?host=a.example", needs: deployKey, status: 404},
	{route: "POST /v1/placement", body: placementChange, needs: placementKey},

	{route: "GET /v1/backup", needs: operatorKey, reads: true},
	{route: "GET /v1/debug/{node}", request: "GET /v1/debug/fra-1?cpu=0s", needs: operatorKey},
	{route: "GET /v1/backup/status", needs: operatorKey},
	{route: "POST /v1/backup/check/{service}", request: "POST /v1/backup/check/vault", needs: operatorKey, status: 409},
	{route: "POST /v1/records", body: recordBody(&record.Backup{Service: "vault"}), needs: operatorKey},
	{route: "GET /v1/restore", needs: operatorKey},
	{route: "POST /v1/restore/check", needs: operatorKey, status: 409},
	{route: "PUT /v1/restore/{function}/{item}", request: "PUT /v1/restore/shop/state", needs: operatorKey, status: 409, resident: true},
	{route: "POST /v1/certs/renew", needs: operatorKey, status: 409},
	{route: "POST /v1/certs/import", needs: operatorKey, status: 409},
	{route: "POST /v1/removal-lock", request: "POST /v1/removal-lock?node=x-1&token=t", needs: operatorKey},
	{route: "DELETE /v1/removal-lock", request: "DELETE /v1/removal-lock?token=t", needs: operatorKey},
	{route: "POST /v1/removal-drain", needs: operatorKey, status: 409},
	{route: "POST /v1/upgrade", needs: adminSocket},
	{route: "POST /v1/drain", needs: operatorKey}, // last, because the nodes stop serving
}

// TestEveryAdminRouteHasEntryInPermissionTable fails when a route has no row in adminRoutes. It reads the source,
// because a ServeMux cannot list its patterns.
func TestEveryAdminRouteHasEntryInPermissionTable(t *testing.T) {
	registration := regexp.MustCompile(`(?:\.Handle(?:Func)?\(\s*|\t\{)"((?:[A-Z]+ )?/v\d+/[^"]*)"`)
	files, _ := filepath.Glob("*.go")
	nested, _ := filepath.Glob("*/*.go")
	deeper, _ := filepath.Glob("*/*/*.go")
	listed := map[string]bool{admin.InvokePath: false}
	for _, file := range slices.Concat(files, nested, deeper) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		noError(t, err)
		for _, match := range registration.FindAllSubmatch(source, -1) {
			listed[string(match[1])] = false
		}
	}
	for _, row := range adminRoutes {
		if _, ok := listed[row.route]; !ok {
			t.Errorf("adminRoutes lists %q, which is not registered", row.route)
		}
		listed[row.route] = true
	}
	for route, ok := range listed {
		if !ok {
			t.Errorf("%q has no row in adminRoutes: state which key it needs and whether residency applies", route)
		}
	}
}

// TestAdminRoutesEnforcePermissionsAndResidency sends every row of adminRoutes with every kind of key, and to a node
// outside the residency.
func TestAdminRoutesEnforcePermissionsAndResidency(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	placeholders := deployShop(t, f)
	unknown, err := identity.NewKey()
	noError(t, err)
	callers := []adminCaller{
		unknownKey:   dialAdmin(t, f, "fra-1", unknown),
		anyKey:       loginWith(t, f, record.Scope{Functions: []string{"blog"}}),
		placementKey: loginWith(t, f, record.Scope{Functions: []string{"shop"}, PlacementOnly: true}),
		deployKey:    loginWith(t, f, record.Scope{Functions: []string{"shop"}}),
		operatorKey:  dialAdmin(t, f, "fra-1", f.Operator().Key),
	}
	outside := dialAdmin(t, f, "wdc-1", f.Operator().Key)
	var unknownCalls sync.WaitGroup // concurrent, because a node waits before it rejects an unknown key
	defer unknownCalls.Wait()
	slots := make(chan struct{}, 32) // a node limits the requests that one connection has in progress
	for _, row := range adminRoutes {
		request := placeholders.Replace(cmp.Or(row.request, row.route))
		unknownCalls.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if status, text := callers[unknownKey].send(t, request, row.trigger, nil); status != 403 {
				t.Errorf("%s with an unknown key: %d %.300q", request, status, text)
			}
		})
		send := func(c adminCaller) (int, string) {
			var body []byte
			if row.body != nil {
				body = row.body(t, c.UserClient)
			}
			return c.send(t, request, row.trigger, body)
		}
		for level := anyKey; level <= operatorKey; level++ {
			status, text := send(callers[level])
			// A deploy streams its result, so a refusal arrives after the status 200.
			ok := status == 403 || strings.Contains(text, "wider token")
			if row.filtered {
				ok = status == 200 && strings.Contains(text, "shop") == (level >= row.needs)
			} else if level >= row.needs {
				ok = !ok && status == cmp.Or(row.status, 200)
			}
			if !ok || strings.Contains(text, private) != (row.reads && level >= row.needs) {
				t.Errorf("%s needs privilege %d; with %d: %d %.300q", request, row.needs, level, status, text)
			}
		}
		if status, text := send(outside); strings.Contains(text, private) || (row.resident && status != 403) {
			t.Errorf("%s outside the residency: %d %.300q", request, status, text)
		}
	}
}

// commandCall returns a call for a command that was never started.
func commandCall(t *testing.T, p *admin.UserClient) []byte {
	signed, err := p.SignCommand(t.Context(), command.Request{Node: "fra-1", ID: "none", Function: "shop", Args: []string{"migrate"}, Timeout: time.Minute})
	noError(t, err)
	body, err := json.Marshal(command.Call{Signed: signed})
	noError(t, err)
	return body
}

// deployShop deploys a function that has every kind of data, and returns the values for the placeholders in adminRoutes.
func deployShop(t *testing.T, f *devcluster.Cluster) *strings.Replacer {
	noError(t, f.Deploy(t.Context(), fmt.Sprintf(`name = "shop"
wasm = "f.wasm"
placement = { residency = ["eu"] }
budget = { amount = "1000", price = { requests = "1" } }
on = [{ cron = "0 0 1 1 *", path = "/yearly" }, { queue = "mail", path = "/mail", key = "sha256:%x" }]
[state.carts]
[blob.files]
store = "s3:unused" # a development cluster keeps it on the nodes
[sql.main]
[sql.tenants]
many = true
`, sha256.Sum256(nil)), string(talker(private))))
	served(t, f, "shop", private)
	var bucket string
	eventually(t, time.Minute, "the bucket and the budget exist", func() error {
		resp, err := f.Operator().Bucket(t.Context(), "shop", "carts", httptest.NewRequest("PUT", "/anna", strings.NewReader(private)))
		if err != nil {
			return err
		}
		resp.Body.Close()
		s, err := f.Operator().State(t.Context(), "shop")
		noError(t, err)
		for _, b := range s.Buckets {
			if b.Bucket == "carts" {
				bucket = b.ID
			}
		}
		if budgets, err := f.Operator().Budgets(t.Context()); len(budgets) == 0 || bucket == "" {
			return fmt.Errorf("bucket %q, budgets %v, error %v", bucket, budgets, err)
		}
		return nil
	})
	now := time.Now().UTC()
	period := "from=" + now.AddDate(0, 0, -1).Format(time.RFC3339) + "&to=" + now.AddDate(0, 0, 1).Format(time.RFC3339)
	digest, err := perigee.Digest{1}.MarshalText()
	noError(t, err)
	return strings.NewReplacer("{name}", "shop", "{function}", "shop", "{database}", "main", "{class}", "Cart", "{workflow}", "order", "{node}", "fra-1", "{id}", bucket, "{period}", period, "{digest}", string(digest))
}

// adminCaller is a key with a connection to one node's mesh port.
type adminCaller struct {
	*admin.UserClient
	transport http.RoundTripper
}

func dialAdmin(t *testing.T, f *devcluster.Cluster, id perigee.NodeID, key []byte) adminCaller {
	p, err := admin.NewUserClient(nil, key, f.Genesis())
	noError(t, err)
	config, err := identity.AdminClientTLS(peerlink.ALPNAdmin, key, p.Root, p.Cluster)
	noError(t, err)
	conn, err := peerlink.Dial(t.Context(), f.Member(id).View().Observed.Nodes[id].Addr.String(), config)
	noError(t, err)
	t.Cleanup(func() { conn.Close() })
	p.Client = admin.NewClient(conn, string(id))
	return adminCaller{p, conn}
}

func loginWith(t *testing.T, f *devcluster.Cluster, scope record.Scope) adminCaller {
	token, err := f.Operator().CreateToken(t.Context(), admin.TokenSpec{Kind: record.TokenDeploy, Scope: scope})
	noError(t, err)
	in, err := join.Login(t.Context(), token)
	noError(t, err)
	return dialAdmin(t, f, "fra-1", in.Key)
}

// send returns the status and body of the response, or 0 and an error text.
func (c adminCaller) send(t *testing.T, request, trigger string, body []byte) (int, string) {
	method, target, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(t.Context(), method, "http://perigee"+target, bytes.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	if trigger != "" {
		r.Header.Set(edgeproxy.HeaderTrigger, trigger)
	}
	resp, err := c.transport.RoundTrip(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

func literalBody(text string) func(*testing.T, *admin.UserClient) []byte {
	return func(*testing.T, *admin.UserClient) []byte { return []byte(text) }
}

func recordBody(payload record.Payload) func(*testing.T, *admin.UserClient) []byte {
	return func(t *testing.T, p *admin.UserClient) []byte { return framed(t, signAs(t, p, nil, payload)) }
}

// staleDeploy passes authorization but changes nothing, because its pointer does not replace the live one.
func staleDeploy(t *testing.T, p *admin.UserClient) []byte {
	fn, _, err := p.Function(t.Context(), "shop")
	noError(t, err)
	revision := signAs(t, p, nil, &record.Revision{Manifest: fn.Live.Manifest, Bundle: fn.Live.Bundle, Size: fn.Live.Size})
	return framed(t, revision, signAs(t, p, nil, &record.Pointer{Function: "shop", Revision: record.ID(revision)}))
}

func placementChange(t *testing.T, p *admin.UserClient) []byte {
	fn, old, err := p.Function(t.Context(), "shop")
	noError(t, err)
	return signAs(t, p, old.Heads, &record.Pointer{Function: "shop", Revision: fn.Revisions[0].Record, Placement: fn.Policy()})
}

func signAs(t *testing.T, p *admin.UserClient, parents []perigee.Digest, payload record.Payload) []byte {
	status, err := p.Status(t.Context())
	noError(t, err)
	_, raw, err := record.Sign(p.Key, p.Cluster, p.Epoch, status.Now, parents, payload)
	noError(t, err)
	return raw
}

func framed(t *testing.T, records ...[]byte) []byte {
	var b bytes.Buffer
	noError(t, admin.WriteFrames(&b, records...))
	return b.Bytes()
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

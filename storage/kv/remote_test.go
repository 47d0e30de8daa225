package kv

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/nats"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// natsCluster starts three servers that require TLS and user credentials, and makes all nodes use them.
func (w *world) natsCluster() (servers []*server.Server, c nats.RemoteConfig) {
	operator, system, account, user := must(nkeys.CreateOperator()), must(nkeys.CreateAccount()), must(nkeys.CreateAccount()), must(nkeys.CreateUser())
	accounts := &server.MemAccResolver{}
	for _, key := range []nkeys.KeyPair{system, account} {
		claims := jwt.NewAccountClaims(must(key.PublicKey()))
		if key == account {
			claims.Limits.DiskStorage = jwt.NoLimit
		}
		w.must(accounts.Store(claims.Subject, must(claims.Encode(operator))))
	}
	web := httptest.NewTLSServer(nil) // for its certificate
	web.Close()
	c = nats.RemoteConfig{Credentials: filepath.Join(w.dir, "user.creds"), CA: filepath.Join(w.dir, "ca.pem")}
	token := must(jwt.NewUserClaims(must(user.PublicKey())).Encode(account))
	w.must(os.WriteFile(c.Credentials, must(jwt.FormatUserConfig(token, must(user.Seed()))), 0o600))
	w.must(os.WriteFile(c.CA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}), 0o600))

	host := "127.0.66.1" // the routes listen here, where no other test takes ports
	if !need.HasLoopback(host) {
		host = "127.0.0.1"
	}
	var routes []*url.URL
	for range 3 {
		l := must(net.Listen("tcp", host+":0"))
		routes = append(routes, &url.URL{Scheme: "nats", Host: l.Addr().String()})
		l.Close()
	}
	for i, route := range routes {
		s := must(server.NewServer(&server.Options{
			ServerName: fmt.Sprint("n", i), Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true, MaxPayload: 1 << 20,
			JetStream: true, StoreDir: w.t.TempDir(), TLSConfig: &tls.Config{Certificates: web.TLS.Certificates},
			Cluster: server.ClusterOpts{Name: "theirs", Host: host, Port: must(strconv.Atoi(route.Port()))}, Routes: routes,
			TrustedKeys: []string{must(operator.PublicKey())}, AccountResolver: accounts, SystemAccount: must(system.PublicKey()),
		}))
		s.Start()
		w.t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
		w.until("a server", func() bool { return s.ReadyForConnections(time.Second) })
		servers, c.Servers = append(servers, s), append(c.Servers, s.ClientURL())
	}
	w.until("a cluster", func() bool {
		return slices.ContainsFunc(servers, func(s *server.Server) bool { return len(s.JetStreamClusterPeers()) == 3 })
	})
	for _, s := range w.node {
		s.natsConfig.RemoteConfig, s.nats = c, nats.NewRemote(c)
	}
	return servers, c
}

// The bucket is also an ordinary one for other NATS clients, and survives the loss of a server.
func TestExternalNATSBucketBehavesLikeBuiltIn(t *testing.T) {
	// This test is not parallel, because its NATS servers use real timeouts and would wait behind tests that only compute.
	buckets := map[string]perigee.Bucket{
		"cart":  {Store: perigee.StoreNATS},
		"short": {Store: perigee.StoreNATS, TTL: perigee.Duration(100 * time.Millisecond)},
		"small": {Store: perigee.StoreNATS, Size: 10 << 10},
	}
	w := newWorld(t, buckets, "fra-1", "ams-1", "wdc-1")
	want := func(from perigee.NodeID, method, url, body string, status int, text string) {
		t.Helper()
		if got, answer, _ := w.ask(from, method, url, body); got != status || !strings.Contains(answer, text) {
			t.Errorf("%s %s from %s: %d %.200q, want %d %q", method, url, from, got, answer, status, text)
		}
	}
	answers := func(url string, status int) {
		t.Helper()
		for _, from := range []perigee.NodeID{"fra-1", "ams-1"} {
			w.until("an answer", func() bool { got, _, _ := w.ask(from, "GET", url, ""); return got == status })
		}
	}
	want("fra-1", "GET", key, "", 503, "nats_servers")
	servers, c := w.natsCluster()
	answers(key, 404)
	w.requests(1 << 19)
	w.listByKey()
	want("fra-1", "POST", cartURL+"?batch", `{"operations":[]}`, 400, "in NATS")
	want("fra-1", "PUT", key, strings.Repeat("x", 2<<20), 413, "max_payload")
	want("wdc-1", "GET", key, "", 503, "may not handle the state")
	want("fra-1", "PUT", "small.state.internal/a", strings.Repeat("x", 10_150), 204, "")
	want("fra-1", "PUT", "small.state.internal/b", strings.Repeat("x", 1000), 507, "state.small.size")
	want("fra-1", "DELETE", "small.state.internal/a", "", 204, "")
	want("fra-1", "PUT", "small.state.internal/b", strings.Repeat("x", 1000), 204, "")

	const sum = "cart.state.internal/sum"
	var all sync.WaitGroup
	for i := range 40 {
		all.Go(func() { want([]perigee.NodeID{"fra-1", "ams-1"}[i%2], "POST", sum+"?add=1", "", 200, "") })
	}
	all.Wait()
	buckets["cart"] = perigee.Bucket{Store: perigee.StoreNATS, History: 1} // as a deploy does
	want("fra-1", "POST", sum+"?add=1", "", 200, "41")
	if _, body, _ := w.ask("ams-1", "GET", sum+"?history", ""); strings.Count(body, `"etag"`) != 2 {
		t.Errorf("history: %s", body)
	}
	fra := w.node["fra-1"]
	var export strings.Builder
	w.must(fra.Export(function, "perigee_shop_cart", &export))
	if kept := must(fra.KeptInNATS(&w.View().Desired.Functions[function].Live.Manifest)); len(kept) != 3 || strings.Count(export.String(), `"key":"sum"`) != 1 || pathExists(fra.cfg.Dir) {
		t.Errorf("listed %v, exported %.200s", kept, &export)
	}

	if _, err := nats.NewRemote(nats.RemoteConfig{Servers: c.Servers, CA: c.CA}).Bucket(nats.Info{}); err == nil || !strings.Contains(err.Error(), "Authorization") {
		t.Errorf("without credentials: %v", err)
	}
	other := must(natsgo.Connect(c.Servers[0], natsgo.UserCredentials(c.Credentials), natsgo.RootCAs(c.CA)))
	defer other.Close()
	js := must(other.JetStream())
	must(must(js.KeyValue("perigee_shop_cart")).PutString("their.key", "theirs"))
	want("ams-1", "GET", "cart.state.internal/their/key", "", 200, "theirs")
	w.existingBucket(js, buckets)
	leader := must(js.StreamInfo("KV_perigee_shop_cart")).Cluster.Leader
	servers[slices.IndexFunc(servers, func(s *server.Server) bool { return s.Name() == leader })].Shutdown()
	answers(sum, 200)
	want("ams-1", "POST", sum+"?add=1", "", 200, "42")
}

// existingBucket checks that a bucket created by the operator keeps its settings, its history and its keys.
func (w *world) existingBucket(js natsgo.JetStreamContext, buckets map[string]perigee.Bucket) {
	const host = "theirs.state.internal/"
	kv := must(js.CreateKeyValue(&natsgo.KeyValueConfig{Bucket: "perigee_shop_theirs", History: 10, TTL: time.Hour, MaxBytes: 1 << 20}))
	for i, key := range []string{"price", "price", "price", "users/anna", "id=42"} {
		must(kv.PutString(key, strconv.Itoa(i)))
	}
	// The size limit is first the operator's, then set by the manifest, and then removed by it.
	for _, step := range []struct{ declared, want int64 }{{0, 1 << 20}, {2 << 20, 2 << 20}, {0, -1}} {
		buckets["theirs"] = perigee.Bucket{Store: perigee.StoreNATS, Size: perigee.Bytes(step.declared)}
		w.wantKeys(host+"?prefix=users/", "users/anna")
		w.wantKeys(host, "price", "users/anna", "id=42")
		w.wantKeys(host+"price?history", "price", "price", "price")
		if c := must(js.StreamInfo("KV_perigee_shop_theirs")).Config; c.MaxAge != time.Hour || c.MaxMsgsPerSubject != 10 || c.MaxBytes != step.want {
			w.t.Errorf("with size %d in the manifest, the stream has %+v", step.declared, c)
		}
	}
	for key, want := range map[string]string{"users/anna": "13", "id=42": "14"} {
		if _, sum, _ := w.ask("ams-1", "POST", host+key+"?add=10", ""); sum != want || string(must(kv.Get(key)).Value()) != want {
			w.t.Errorf("%s was not updated in place: %s", key, sum)
		}
	}
}

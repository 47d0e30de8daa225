package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/storeproxy"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/blob"
)

func TestSignedURLsObeyHardRulesAndCountWithoutRunningTheFunction(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	client, data := f.Client(f.Member("wdc-1")), strings.Repeat("tea ", 200_000)
	defer client.CloseIdleConnections()
	for name, policy := range map[string]perigee.Policy{"pinned": {Pin: []string{"fra"}}, "resident": {Residency: []string{"eu"}}} {
		fn := pack(t, name, nil, policy)
		fn.Blobs, fn.Cache.Enabled = map[string]perigee.BlobStore{"files": {}}, true
		deploy(t, f, fn)
		sign := func(options string) string {
			resp, err := f.Operator().Blob(t.Context(), name, "files", httptest.NewRequest("POST", "/a?sign"+options, nil))
			noError(t, err)
			defer resp.Body.Close()
			var signed blob.SignedURL
			noError(t, json.NewDecoder(resp.Body).Decode(&signed))
			return signed.Path
		}
		send := func(method, path, body string) (text []byte) {
			eventually(t, time.Minute, method+" of "+name, func() error {
				r, err := http.NewRequestWithContext(t.Context(), method, "https://"+name+".localhost"+path, strings.NewReader(body))
				noError(t, err)
				resp, err := client.Do(r)
				if err != nil {
					return err
				}
				defer resp.Body.Close()
				text, err = io.ReadAll(resp.Body)
				if resp.StatusCode != http.StatusOK {
					return fmt.Errorf("%s: %s", resp.Status, text)
				}
				if receipt, _ := edgeproxy.ReceiptOf(resp.Header); receipt.Region != "fra" || (name == "resident" && receipt.Entry != "fra") {
					t.Errorf("%s was served with %+v", name, receipt)
				}
				return err
			})
			return text
		}
		send("PUT", sign("&method=PUT&maxSize=800000"), data)
		if got := send("GET", sign(""), ""); string(got) != data {
			t.Errorf("downloaded %.40q", got)
		}
		eventually(t, time.Minute, "the usage", func() error {
			u, err := f.Operator().Usage(t.Context(), name)
			if len(u.Rows) != 1 || u.Rows[0].Requests < 2 || u.Rows[0].Fuel != 0 || min(u.Rows[0].BytesIn, u.Rows[0].BytesOut) < uint64(len(data)) {
				return fmt.Errorf("%+v, %v", u.Rows, err)
			}
			return nil
		})
		unsigned, _, _ := strings.Cut(sign(""), "?")
		if got := send("GET", unsigned, ""); string(got) != string(send("GET", "/", "")) {
			t.Errorf("the function has lost its path, which gives %.40q", got)
		}
	}
}

func TestStoreProxiesNeedTheirTokenAndSurviveALostConnection(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	s := newStoresFixture(t, f, "shop", perigee.Environment{})
	hangUps := make(chan func(), 100)
	link := &storeproxy.Link{Function: "shop", Dial: func(ctx context.Context) (*admin.Client, func(), error) {
		p, hangUp, err := admin.Dial(ctx, []string{f.Member("fra-1").View().Observed.Nodes["fra-1"].Addr.String()}, f.Operator().Key, f.Genesis())
		if err != nil {
			return nil, nil, err
		}
		hangUps <- hangUp
		return p.Client, hangUp, nil
	}}
	defer link.Close()

	proxy, stream := storeproxy.NewSQL(link, "main", "applied", "secret"), struct{ Baton string }{}
	defer proxy.Close()
	run := func(token, sql, want string) {
		t.Helper()
		body := fmt.Sprintf(`{"baton": %q, "requests": [{"type": "sequence", "sql": %q}]}`, stream.Baton, sql)
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/v2/pipeline", strings.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+token)
		proxy.ServeHTTP(w, r)
		if json.Unmarshal(w.Body.Bytes(), &stream) != nil || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: got %s, want %s", sql, w.Body, want)
		}
	}
	run("wrong", "DROP TABLE t", "UNAUTHORIZED")
	run("secret", "DROP TABLE applied", "tablesFilter")
	run("secret", "BEGIN; DELETE FROM t", `"ok"`)
	(<-hangUps)()
	run("secret", "INSERT INTO t VALUES ('lost')", `"error"`)
	run("secret", "INSERT INTO t VALUES ('lost')", "TRANSACTION_LOST")
	run("secret", "INSERT INTO t VALUES ('lost')", "TRANSACTION_LOST")
	run("secret", "ROLLBACK; INSERT INTO t VALUES ('second')", `"ok"`)
	s.awaitQuery("SELECT v FROM t", "[[first] [second]]")

	server := httptest.NewServer(&storeproxy.S3{Link: link, Secret: "secret"})
	defer server.Close()
	(<-hangUps)()
	for secret, want := range map[string]string{"wrong": "SignatureDoesNotMatch", "secret": ""} {
		client, err := minio.New(server.Listener.Addr().String(), &minio.Options{Creds: credentials.NewStaticV4("perigee", secret, ""), Region: "auto", Transport: server.Client().Transport})
		noError(t, err)
		_, err = client.PutObject(t.Context(), "files", secret, strings.NewReader("tea"), 3, minio.PutObjectOptions{})
		if minio.ToErrorResponse(err).Code != want {
			t.Errorf("with the key %q: %v", secret, err)
		}
	}
	s.awaitListed("sql:main home fra-1 8192", "blob:files home fra-1 8")
}

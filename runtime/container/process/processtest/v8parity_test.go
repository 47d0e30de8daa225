package processtest

import (
	"compress/gzip"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestProgramOnV8BehavesAsInWebAssembly(t *testing.T) {
	needWorkerd(t)
	origin := httptest.NewServer(http.HandlerFunc(serveParityOrigin))
	t.Cleanup(origin.Close)

	config := devcluster.Config{Regions: []perigee.Region{"fra"}, OutboundAllow: []string{"127.0.0.1/32"}}
	c := cluster{Cluster: clustertest.Start(t, config), t: t, project: "testdata/parity"}
	c.deployWorker("app", onV8, withNotes, `limits.timeout = "4s"`, fmt.Sprintf("outbound = [%q]", origin.URL))

	c.expect("app/compressed", "hello")
	c.expect("app/plain", "hello")
	c.expect("app/proxy?"+origin.URL+"/gzip", "hello")
	c.expect("app/browser?"+origin.URL+"/codings", "gzip")
	c.expect("app/status?"+origin.URL+"/pause", "200")
	c.expect("app/proxy?"+origin.URL+"/agent", "[]")
	c.expect("app/scheme", "https")
	c.expect("app/colo", "FRA")

	c.expect("app/swallow?https://"+origin.Listener.Addr().String(), "swallowed")
	c.awaitLog("app", "is denied")
	c.get("fra-1", "app/table")
	c.awaitLog("app", "a row")

	for _, work := range []struct{ name, path, check, want string }{
		{"a write that is not awaited arrives", "forget", "read?forgotten", "written"},
		{"background work ends at the timeout", "endless", "stopped?endless", "true"},
		{"so does that of a request without a response", "unanswered", "stopped?unanswered", "true"},
		{"its time counts from the end of the response", "stream", "read?streamed", "written"},
	} {
		c.run(work.name, func(t *testing.T, c cluster) {
			t.Parallel()
			c.request("fra-1", http.MethodGet, "app/"+work.path, "")
			c.await(work.check, func() bool { return c.request("fra-1", http.MethodGet, "app/"+work.check, "").body == work.want })
		})
	}
}

func serveParityOrigin(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/gzip":
		w.Header().Set("Content-Encoding", "gzip")
		compressed := gzip.NewWriter(w)
		fmt.Fprint(compressed, "hello")
		compressed.Close()
	case "/codings":
		fmt.Fprint(w, r.Header.Get("Accept-Encoding"))
	case "/agent":
		fmt.Fprint(w, r.Header["User-Agent"])
	case "/pause":
		w.Header().Set("Content-Length", "1")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
}

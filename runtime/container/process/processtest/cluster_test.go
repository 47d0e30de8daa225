package processtest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
)

const inWDC = `placement.pin = ["wdc"]`

func TestContainersServeThroughEveryGateway(t *testing.T) {
	c := startCluster(t, 64*perigee.GiB, "fra", "wdc", "syd")
	c.deploy("web", inWDC, `env.GREETING = "hello"`)
	c.run("one instance serves all gateways", testOneInstance)
	c.run("bodies stream in both directions", testStreams)
	c.run("slow clients occupy no worker", testSlowClients)
	c.run("WebSockets reach the server", testWebSockets)
	c.run("a crashed instance is replaced and reported", testCrash)
	c.run("a revision that cannot start never goes live", testFailedStart)
	c.run("written files are named and limited", testWrittenFiles)
	c.run("each Lambda instance takes one request at a time", testLambda)
	c.run("a running replica answers while a nearer one starts", testNearerStart)
	c.run("probes are like the requests of clients", testProbes)
	c.run("secrets are tried before they change", testTriedSecrets)
	c.run("a rollback and a drain start the next instance first", testHandovers) // this leaves a node drained
}

func testOneInstance(t *testing.T, c cluster) {
	first := c.get("wdc-1", "web")
	for _, m := range c.Members() {
		got := c.get(m.ID(), "web")
		if got.body != first.body || !strings.HasPrefix(got.body, "hello ") || got.Node != "wdc-1" || got.Start != edgeproxy.StartWarm {
			t.Errorf("at %s: %q with receipt %v, want %q from a warm wdc-1", m.ID(), got.body, got.Receipt, first.body)
		}
	}
}

func testStreams(t *testing.T, c cluster) {
	c.deploy("grpc", inWDC, `container.protocol = "h2c"`)
	for name, protocol := range map[string]string{"web": "HTTP/1.1", "grpc": "HTTP/2.0"} {
		for _, gateway := range []perigee.NodeID{"wdc-1", "fra-1"} {
			body, upload := io.Pipe()
			defer upload.Close()
			go io.WriteString(upload, "a")
			resp, err := c.client(gateway).Post("https://"+name+".localhost/echo", "application/grpc", body)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if _, err := io.ReadFull(resp.Body, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			go io.WriteString(upload, "b.") // the server ends the call while the upload is still open
			rest, err := io.ReadAll(resp.Body)
			if err != nil || string(rest) != "b." || resp.Header.Get("Protocol") != protocol || resp.Trailer.Get("Grpc-Status") != "0" {
				t.Errorf("%s at %s: %q, %v, header %v, trailer %v", name, gateway, rest, err, resp.Header, resp.Trailer)
			}
		}
	}
}

func testSlowClients(t *testing.T, c cluster) {
	const formBytes, downloadBytes = 2 << 20, 24 << 20
	download, err := c.client("wdc-1").Get(fmt.Sprint("https://web.localhost/serial?bytes=", downloadBytes))
	if err != nil {
		t.Fatal(err)
	}
	defer download.Body.Close()
	body, upload := io.Pipe()
	go func() {
		defer upload.Close()
		if _, err := upload.Write(make([]byte, formBytes)); err == nil {
			c.get("fra-1", "web/serial") // both transfers are unfinished
		}
	}()
	form, err := c.client("fra-1").Post("https://web.localhost/serial", "multipart/form-data", body)
	if err != nil {
		t.Fatal(err)
	}
	form.Body.Close()
	if got := form.Header.Get("Received"); got != fmt.Sprint(formBytes, " of ", formBytes) {
		t.Errorf("the form without a length: %s, and the server received %q", form.Status, got)
	}
	if n, err := io.Copy(io.Discard, download.Body); n != downloadBytes || err != nil {
		t.Errorf("downloaded %d bytes: %v", n, err)
	}
}

// openSocket returns a WebSocket that has echoed a message.
func (c cluster) openSocket(gateway perigee.NodeID, name string) *websocket.Conn {
	t := c.t
	conn, _, err := websocket.Dial(t.Context(), "wss://"+name+".localhost/socket", &websocket.DialOptions{HTTPClient: c.client(gateway)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.CloseNow() })
	if err := conn.Write(t.Context(), websocket.MessageText, []byte("ping")); err != nil {
		t.Fatal(err)
	}
	if _, text, err := conn.Read(t.Context()); err != nil || string(text) != "ping" {
		t.Fatalf("at %s: %q, %v", gateway, text, err)
	}
	return conn
}

func testWebSockets(_ *testing.T, c cluster) {
	c.openSocket("wdc-1", "web")
	c.openSocket("fra-1", "web")
}

func testCrash(t *testing.T, c cluster) {
	before := c.get("fra-1", "web")
	if got := c.request("fra-1", http.MethodPost, "web/exit", "x"); got.status < 500 {
		t.Errorf("the request that crashed: %d %s", got.status, got.body)
	}
	if after := c.get("fra-1", "web"); after.body == before.body {
		t.Error("the same instance still responds")
	}
	c.awaitProblem("wdc-1", admin.ProblemContainerFailing, "exited with status 3")
	c.await("the usage of the instance", func() bool {
		u, _ := c.Operator().Usage(t.Context(), "web")
		return u.Total.Fuel > 0 && u.Total.Fuel == u.Total.Guest && u.Total.PageMicros > 0 && u.Total.Errors == 1
	})
}

func testFailedStart(t *testing.T, c cluster) {
	for _, name := range []string{"web", "first"} {
		_, err := c.tryDeploy(admin.DeployOptions{}, name, inWDC, `env = { FAIL = "no module named shop", LOADING = "100ms" }`)
		start, _ := errors.AsType[*admin.StartError](err)
		if start == nil || !strings.Contains(start.Output, "no module named shop") || !strings.Contains(start.Output, "status 1") {
			t.Errorf("deploy %s: %v", name, err)
		}
	}
	c.awaitGreeting("web", "hello")
	if c.Member("fra-1").View().Desired.Functions["first"] != nil {
		t.Error("the first revision is live")
	}
}

func testLambda(t *testing.T, c cluster) {
	var arrived atomic.Int32
	both := make(chan struct{})
	barrier := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if arrived.Add(1) == 2 {
			close(both)
		}
		select {
		case <-both:
		case <-r.Context().Done():
		}
	}))
	defer barrier.Close()
	c.deploy("events", inWDC, `container.protocol = "lambda"`, `limits.timeout = "2m"`, fmt.Sprintf("outbound = [%q]", barrier.URL))
	first := c.get("fra-1", "events").body
	if second := c.get("syd-1", "events").body; second != first {
		t.Errorf("consecutive requests ran in %q and %q", first, second)
	}
	instances := make(chan string)
	for range 2 {
		go func() { instances <- c.request("fra-1", http.MethodPost, "events/call?url="+barrier.URL, "").body }()
	}
	if a, b := <-instances, <-instances; a == b || arrived.Load() != 2 {
		t.Errorf("%d concurrent requests ran in %q and %q", arrived.Load(), a, b)
	}
	if got := c.request("fra-1", http.MethodPost, "events/exit", ""); got.status < 500 {
		t.Errorf("the request that crashed: %d %s", got.status, got.body)
	}
	c.get("fra-1", "events")
}

func testNearerStart(t *testing.T, c cluster) {
	need.Long(t)
	c.deploy("slow", `placement.pin = ["fra", "wdc"]`, `steer = "force"`, `container.idle = "1s"`, `env.LOADING = "1s"`)
	c.awaitStopped("slow", "fra-1")
	c.awaitStopped("slow", "wdc-1")
	header := http.Header{"Perigee-Force-Region": {"wdc"}}
	keepsRunning, _, err := websocket.Dial(t.Context(), "wss://slow.localhost/socket", &websocket.DialOptions{HTTPClient: c.client("wdc-1"), HTTPHeader: header})
	if err != nil {
		t.Fatal(err)
	}
	defer keepsRunning.CloseNow()
	c.await("a response from the running replica", func() bool {
		c.awaitStopped("slow", "fra-1")
		got := c.get("fra-1", "slow")
		return got.Node == "wdc-1" && got.Start == edgeproxy.StartWarm
	})
	c.await("a response from the nearer replica", func() bool { return c.get("fra-1", "slow").Node == "fra-1" })
}

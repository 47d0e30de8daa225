package network

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// container is a running container, through which the test's clients connect. It resolves their host names itself.
type container struct {
	t       *testing.T
	probe   *sandboxtest.Probe
	network *Network
	http    *http.Transport

	mu  sync.Mutex
	log string
}

func startContainer(t *testing.T, config Config) *container {
	t.Helper()
	c := &container{t: t}
	c.probe = sandboxtest.NewProbe(t, sandbox.NewClient(sandboxtest.Start(t), t.Name()), sandbox.Spec{}, "tunnel :80")
	config.Port, config.Log = 80, func(line string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.log += line + "\n"
	}
	var err error
	c.network, err = Attach(c.probe, config)
	must(t, err)
	c.http = &http.Transport{DialContext: c.dial}
	t.Cleanup(func() {
		c.probe.Close()
		c.network.Close()
	})
	c.probe.Ready()
	return c
}

func (c *container) dial(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := c.probe.Dial(ctx, 80)
	if err == nil {
		conn.SetDeadline(time.Now().Add(sandboxtest.Timeout))
		_, err = fmt.Fprintln(conn, address)
	}
	return conn, err
}

// exchange sends text, ends the stream, and returns all that the server sends.
func (c *container) exchange(address, text string) string {
	conn, err := c.dial(c.t.Context(), "tcp", address)
	must(c.t, err)
	defer conn.Close()
	go copyAndEnd(conn, strings.NewReader(text))
	reply, _ := io.ReadAll(conn)
	return string(reply)
}

// post returns the status and body of a response, or the error.
func (c *container) post(url, body string) string {
	resp, err := (&http.Client{Transport: c.http}).Post(url, "text/plain", strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	reply, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, reply)
}

// awaitLog repeats an attempt until the log has a text. On a busy machine, an attempt can miss denialTimeout.
func (c *container) awaitLog(text string, attempt func()) {
	c.t.Helper()
	poll.NoError(c.t, sandboxtest.Timeout, "the log has "+text, func() error {
		attempt()
		c.mu.Lock()
		defer c.mu.Unlock()
		if !strings.Contains(c.log, text) {
			return fmt.Errorf("log: %s", c.log)
		}
		return nil
	})
}

func portOf(l net.Listener) string { return fmt.Sprint(":", l.Addr().(*net.TCPAddr).Port) }

// echoServer greets first, as MySQL does, and counts its connections.
func echoServer(t *testing.T, host string) (net.Listener, *atomic.Int32) {
	need.Loopback(t, host)
	l, err := net.Listen("tcp", host+":0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	connections := new(atomic.Int32)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			connections.Add(1)
			go func() {
				defer conn.Close()
				io.Copy(conn, io.MultiReader(strings.NewReader("hi "), conn))
			}()
		}
	}()
	return l, connections
}

func describeRequest(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fmt.Fprintf(w, "%s %s %s", r.Proto, r.URL, body)
}

func TestListedTCPOriginsAreRelayed(t *testing.T) {
	named, _ := echoServer(t, "127.0.0.1")
	literal, _ := echoServer(t, "127.0.0.2")
	addresses := []string{"db.example.com" + portOf(named), "db.corp.internal" + portOf(named), "localhost" + portOf(named), literal.Addr().String()}
	var rules []string
	for _, address := range addresses {
		rules = append(rules, "tcp://"+address)
	}
	var pool roundtrip.Pool
	c := startContainer(t, Config{Egress: newTransport(t, new(fakeResolver), rules, named, literal), Context: pool.Context})
	large := strings.Repeat("x", 1<<20)
	for _, address := range addresses {
		wantText(t, strings.Replace(c.exchange(strings.ToUpper(address), large), large, "large", 1), "hi large")
	}

	conn, err := c.dial(t.Context(), "tcp", addresses[0])
	must(t, err)
	defer conn.Close()
	_, err = io.ReadFull(conn, make([]byte, len("hi ")))
	must(t, err)
	trace := new(roundtrip.Trace)
	pool.Serve(roundtrip.With(t.Context(), trace))
	for range 5 {
		io.WriteString(conn, "?")
		conn.Read(make([]byte, 1))
	}
	if steps, _ := trace.Finish(); steps[roundtrip.Host(addresses[0])] != 5 {
		t.Errorf("five queries on a pooled connection counted as %v", steps)
	}
	c.network.Close()
	if _, err := conn.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("after Close, an open connection reads %v", err)
	}
}

func TestDenialsNameTheRemedyAndReachNoServer(t *testing.T) {
	server, connections := echoServer(t, "127.0.0.1")
	forbidden, forbiddenConnections := echoServer(t, "127.0.0.2")
	port := portOf(server)
	rules := []string{"https://api.example.com" + port, "tcp://" + forbidden.Addr().String()}
	c := startContainer(t, Config{Egress: newTransport(t, new(fakeResolver), rules, server)})

	c.awaitLog(`list "tcp://db.example.com`+port+`" under outbound in perigee.toml`, func() { c.exchange("db.example.com"+port, "") })
	c.awaitLog(`list "https://other.example.com`+port+`"`, func() { c.post("https://other.example.com"+port, "") })
	wantText(t, c.post("http://api.example.com"+port, ""), "403 outbound to http://api.example.com")
	c.awaitLog(`list "http://other.example.com`+port+`"`, func() { c.post("http://other.example.com"+port, "") })
	c.awaitLog(`list "tcp://api.example.com`+port+`"`, func() { c.exchange("api.example.com"+port, "\x00 neither TLS nor HTTP") })
	c.awaitLog("outbound_allow in node.toml", func() { c.exchange(forbidden.Addr().String(), "") })
	wantText(t, c.post("http://billing.internal", ""), `list "fn:billing"`)
	c.awaitLog("use http://", func() { c.post("https://billing.internal", "") })
	c.http.TLSClientConfig = &tls.Config{ServerName: "neighbor.example.com"}
	c.awaitLog("TLS server name: outbound to https://neighbor.example.com", func() { c.post("https://api.example.com"+port, "") })

	anyHost := startContainer(t, Config{Egress: newTransport(t, new(fakeResolver), []string{"*"}, server)})
	anyHost.awaitLog("covers only public addresses", func() { anyHost.post("https://api.example.com"+port, "") })
	anyHost.awaitLog(`list "tcp://db.example.com`, func() { anyHost.exchange("db.example.com"+port, "") })
	if n := connections.Load() + forbiddenConnections.Load(); n > 0 {
		t.Errorf("%d denied connections reached a server", n)
	}
}

func TestHTTPOriginsWorkWithEachProtocol(t *testing.T) {
	secure := httptest.NewTLSServer(http.HandlerFunc(describeRequest))
	defer secure.Close()
	plain := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/socket":
			if socket, err := websocket.Accept(w, r, nil); err == nil {
				defer socket.CloseNow()
				kind, message, _ := socket.Read(r.Context())
				socket.Write(r.Context(), kind, message)
			}
		case "/broken":
			io.WriteString(w, "part")
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		default:
			describeRequest(w, r)
		}
	}))
	plain.Config.Protocols = new(http.Protocols)
	plain.Config.Protocols.SetHTTP1(true)
	plain.Config.Protocols.SetUnencryptedHTTP2(true)
	plain.Start()
	defer plain.Close()
	secureURL, plainURL, rpc := "https://example.com"+portOf(secure.Listener), "http://example.com"+portOf(plain.Listener), "rpc.example.com"+portOf(plain.Listener)
	c := startContainer(t, Config{Egress: newTransport(t, new(fakeResolver), []string{secureURL, plainURL, "h2c://" + rpc}, secure.Listener, plain.Listener)})
	c.http.TLSClientConfig = secure.Client().Transport.(*http.Transport).TLSClientConfig

	wantText(t, c.post(secureURL+"/a", "body"), "200 HTTP/1.1 /a body")
	wantText(t, c.post(plainURL+"/a//b%2Fc?x=1;y", "body"), "200 HTTP/1.1 /a//b%2Fc?x=1;y body")
	wantText(t, c.post(plainURL+"/broken", ""), "EOF")

	socket, _, err := websocket.Dial(t.Context(), plainURL+"/socket", &websocket.DialOptions{HTTPClient: &http.Client{Transport: c.http}})
	must(t, err)
	defer socket.CloseNow()
	must(t, socket.Write(t.Context(), websocket.MessageText, []byte("echo")))
	_, message, err := socket.Read(t.Context())
	must(t, err)
	wantText(t, string(message), "echo")

	c.http = &http.Transport{DialContext: c.dial, Protocols: new(http.Protocols)}
	c.http.Protocols.SetUnencryptedHTTP2(true)
	wantText(t, c.post("http://"+rpc+"/a", "body"), "200 HTTP/2.0 /a body")
}

// describingTransport stands for the bindings.
type describingTransport struct{}

func (describingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header()["x-amz-meta-color"] = []string{"red"}
	if r.URL.Path == "/refuse" {
		http.Error(w, "unread", http.StatusBadRequest)
	} else {
		describeRequest(w, r)
	}
	return w.Result(), nil
}

func TestInternalHostsReachTheBindings(t *testing.T) {
	c := startContainer(t, Config{Egress: newTransport(t, new(fakeResolver), nil), Outbound: describingTransport{}})
	wantText(t, c.post("http://main.sql.internal/empty", ""), "200 HTTP/1.1 http://main.sql.internal/empty")
	wantText(t, c.post("http://0_a-b.tenants.sql.internal/v2/pipeline", ""), "200 HTTP/1.1 http://0_a-b.tenants.sql.internal/v2/pipeline")
	reply := c.exchange("s3.blob.internal:80", "PUT /a/b HTTP/1.1\r\nHost: s3.blob.internal\r\nExpect: 100-continue\r\nContent-Length: 0\r\n\r\n")
	wantText(t, reply, "100 Continue")
	wantText(t, reply, "x-amz-meta-color: red")
	for range 20 {
		wantText(t, c.post("http://Photos.s3.blob.internal:80/a/../b", "body"), "200 HTTP/1.1 http://photos.s3.blob.internal/a/../b body")
		wantText(t, c.post("http://Photos.s3.blob.internal:80/refuse", "body"), "400 unread")
	}
}

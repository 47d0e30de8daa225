//go:build linux && amd64

package wear

import (
	"context"
	"crypto/tls"
	"net/http"
	"testing"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/perigee-edge/perigee/internal/test/need"
)

const (
	usualCount = 6
	// openResponseCount makes the second run alone exceed the 16 responses that an instance may have open. An object keeps
	// such responses until it is evicted, so each run gets a new instance.
	openResponseCount = 9
)

func (c *cluster) overHTTP1(t *testing.T) []operation {
	client := c.Client(c.gateway)
	client.Transport.(*http.Transport).ForceAttemptHTTP2 = false
	t.Cleanup(client.CloseIdleConnections)
	return c.transfers(t, client, usualCount)
}

func (c *cluster) overHTTP2(t *testing.T) []operation {
	// These downloads need more streams than the two connections between the nodes allow.
	return append(c.transfers(t, c.client, maxPeerStreams), visits("dropped tunnel", usualCount, "socket", c.visitor("proxy").dropSocket))
}

func (c *cluster) overHTTP3(t *testing.T) []operation {
	transport := &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: c.Roots()},
		Dial: func(ctx context.Context, _ string, tlsConfig *tls.Config, config *quic.Config) (*quic.Conn, error) {
			return quic.DialAddr(ctx, c.gateway.HTTPS(), tlsConfig, config)
		},
	}
	t.Cleanup(func() { transport.Close() })
	return c.transfers(t, &http.Client{Transport: transport}, usualCount)
}

// transfers pass through two nodes to the origin.
func (c *cluster) transfers(t *testing.T, client *http.Client, downloads int) []operation {
	c.deployOnce(t, "proxy", c.proxyProject(t, "proxy", pinned))
	v := c.visitor("proxy")
	v.client = client

	return []operation{
		visits("request", 30, "request", v.get),
		visits("connection", usualCount, "request", v.getInNewConnection),
		visits("download", downloads, "download", v.get),
		visits("upload", usualCount, "upload", v.upload),
		visits("abandoned download", usualCount, "download", v.abandonDownload),
		visits("abandoned stream", usualCount, "endless", v.abandonDownload),
		visits("abandoned upload", usualCount, "upload", v.abandonUpload),
		visits("abandoned wait", usualCount, "wait", v.abandonWait(c.origin)),
		visits("broken origin", usualCount, "broken", v.getBrokenBody),
	}
}

func (c *cluster) inJavaScript(t *testing.T) []operation {
	c.deployOnce(t, "script", c.guestProject(t, "script", ""))
	return scriptOperations(c.visitor("script"))
}

func (c *cluster) inOneObject(t *testing.T) []operation {
	c.deployOnce(t, "script", c.guestProject(t, "script", ""))
	v := c.visitor("script")
	v.url += "/object"
	return scriptOperations(v)
}

func (c *cluster) onV8(t *testing.T) []operation {
	need.Tool(t, "workerd")
	c.deployOnce(t, "v8", c.guestProject(t, "script", "runtime = \"v8\"\n"))
	return scriptOperations(c.visitor("v8"))
}

func (c *cluster) inPython(t *testing.T) []operation {
	c.deployOnce(t, "python", c.guestProject(t, "python", "isolation = \"single\"\n"))
	return guestOperations(c.visitor("python"))
}

// guestOperations are those that all programs in testdata have.
func guestOperations(v visitor) []operation {
	return []operation{
		visits("log", usualCount, "log", v.get),
		visits("exception", usualCount, "throw", v.getException),
		visits("fetch", usualCount, "fetch", v.get),
		visits("unread response", openResponseCount, "unread", v.get),
		visits("partly read response", openResponseCount, "partly", v.get),
		visits("keys", usualCount, "keys", v.get),
		visits("dropped socket", usualCount, "socket", v.dropSocket),
	}
}

func scriptOperations(v visitor) []operation {
	return append(guestOperations(v),
		visits("abandoned stream", usualCount, "endless", v.abandonDownload),
		visits("sql", usualCount, "sql", v.get),
		visits("blob", usualCount, "blob", v.get),
		visits("abandoned upload", usualCount, "upload", v.abandonUpload),
		visits("queue", usualCount, "queue", v.get),
		visits("object call", usualCount, "call", v.get),
		visits("short-lived object", usualCount, "ephemeral", v.get),
	)
}

package hostcall

import (
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTLSStreamVerifiesServerAndCarriesData(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for name, code := range map[string]string{"127.0.0.1": "", "wrong.test": "ERR_TLS_CERT_ALTNAME_INVALID"} {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		g := newGuest(t)
		h := g.must("tls.open", object{"serverName": name, "ca": ca, "systemRoots": true})
		g.must("tls.open", object{"serverName": name}) // Closing the session ends this unfinished handshake.
		if codeOf(g.try("tls.encrypt", h, "secret")) == "" {
			t.Error("plaintext was accepted before the handshake")
		}
		exchange := func(plaintext string) any {
			_, _ = conn.Write(g.bytes("tls.encrypt", h, plaintext))
			part := make([]byte, 100)
			n, err := conn.Read(part)
			result := g.try("tls.decrypt", h, part[:n])
			if err != nil && result != nil {
				t.Fatalf("the stream outlasts its connection: %v", err)
			}
			return result
		}
		for g.try("tls.info", h) == nil {
			exchange("")
		}
		if got := g.try("tls.info", h); codeOf(got) != code {
			t.Fatalf("%s: %v, want the error code %q", name, got, code)
		}
		if code != "" {
			continue
		}
		var response strings.Builder
		for part := exchange("GET / HTTP/1.0\r\n\r\n"); part != nil; part = exchange("") {
			response.Write(part.([]byte))
		}
		if !strings.HasSuffix(response.String(), "page not found\n") {
			t.Errorf("response %q", &response)
		}
	}
}

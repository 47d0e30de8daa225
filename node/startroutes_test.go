package node

import (
	"bytes"
	"crypto/tls"
	"testing"

	"github.com/perigee-edge/perigee/node/join"
)

func TestFirstClientOfANewGatewayGetsTheSharedCertificate(t *testing.T) {
	s := withSecrets(t)
	joined := joiner(t, s.token(node("wdc")))
	_, err := join.Join(t.Context(), joined)
	s.check(err)

	cfg := singleConfig(t, joined.Dir)
	cfg.Socket, cfg.HTTPS, cfg.DisableHTTP3 = joined.Socket, "127.0.0.1:0", true
	wdc, err := New(cfg)
	s.check(err)
	runNode(t, wdc)

	conn, err := tls.Dial("tcp", wdc.HTTPSAddr(), &tls.Config{ServerName: "shop.localhost", InsecureSkipVerify: true})
	s.check(err)
	defer conn.Close()
	got := conn.ConnectionState().PeerCertificates[0]
	if !bytes.Equal(got.Raw, s.webCerts.ForHost("shop.localhost").Leaf.Raw) {
		t.Errorf("the certificate is from %q, want the imported one", got.Issuer)
	}
	if !wdc.webCerts.HasAll() {
		t.Error("the node waits for the certificate of a host that must stay in the EU")
	}
}

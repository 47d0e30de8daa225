package deploy

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestClientThatLeavesAfterItsUploadCancelsTheDeploy(t *testing.T) {
	store, err := bundle.OpenStore(vfs.OS{}, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	archive := make([]byte, 2048)
	rev := &perigee.Revision{Bundle: digest.Sum(archive), Size: perigee.Bytes(len(archive))}
	stored, canceled := make(chan error, 1), make(chan bool, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		stored <- (&Deployer{cfg: Config{Store: store}}).storeUpload(r.Context(), rev, r.Body)
		select {
		case <-r.Context().Done():
			canceled <- true
		case <-time.After(30 * time.Second):
			canceled <- false
		}
	}))
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: node\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", len(archive), archive)
	poll.NoError(t, time.Minute, "the archive is stored", func() error {
		if !store.Has(rev.Bundle) {
			return errors.New("not yet")
		}
		return nil
	})
	fmt.Fprint(conn, "0\r\n\r\n") // The end of the body arrives separately.
	if err := <-stored; err != nil {
		t.Fatal(err)
	}
	conn.Close()
	if !<-canceled {
		t.Error("the disconnect was not noticed")
	}
}

package sandbox

import (
	"errors"
	"net"
	"path/filepath"
	"testing"
)

func TestCreateSendsItsMarkerAndRefusesAnOutdatedService(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	received := make(chan request, 1)
	go func() {
		defer close(received)
		conn, err := listener.AcceptUnix()
		if err != nil {
			return
		}
		defer conn.Close()

		var req request
		if readMessage(conn, &req) == nil && writeMessage(conn, response{ID: "a"}) == nil {
			received <- req
		}
	}()

	if _, err := NewClient(socket, "node").Create(t.Context(), Spec{}); !errors.Is(err, errOutdated) {
		t.Fatalf("got %v", err)
	}
	if req := <-received; !req.Spec.LikeDocker {
		t.Error("the request lacks like_docker")
	}
}

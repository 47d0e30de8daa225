package wasihttp

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

type fakeOrigin func(*http.Request) (*http.Response, error)

func (f fakeOrigin) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func (g *taskGuest) expectHTTPError(future uint64, code byte) {
	g.t.Helper()
	g.expect(copyCompleted, "future.read", future, resultAt)
	g.expectMemory(resultAt, "\x01")
	g.expectMemory(resultAt+8, string(code))
}

func TestHostRelaysBodiesAndTrailersAfterTheHandlerExits(t *testing.T) {
	body := strings.Repeat("0123456789", 60_000)
	g := newTaskGuest(t, strings.NewReader(body), fakeOrigin(func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusCreated, Body: r.Body, Trailer: http.Header{"Sum": {"45"}}}, nil
	}))

	g.call("send", g.request, resultAt)
	g.call("task.return", 0, g.getUint32(resultAt+8))
	err := g.finishTask()
	if w := g.response; err != nil || w.Code != http.StatusCreated || w.Body.String() != body || w.Result().Trailer.Get("Sum") != "45" {
		t.Errorf("status %d, %d bytes, trailers %v, %v", w.Code, w.Body.Len(), w.Result().Trailer, err)
	}
}

func TestDeniedRequestIsNotReportedAsSent(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	request, sent := g.pair("[static]request.new", g.call("[constructor]fields"), 0, 0, g.okFuture(), 0, 0)
	g.call("[method]request.set-authority", request, 1, g.text("a.example"), 9)

	g.call("send", request, bufferAt)
	g.expectMemory(bufferAt, "\x01")
	g.expectHTTPError(sent, httpErrRequestDenied)
}

func TestCancelingSendCancelsTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := make(chan context.Context)
		g := newTaskGuest(t, nil, fakeOrigin(func(r *http.Request) (*http.Response, error) {
			started <- r.Context()
			<-r.Context().Done()
			return nil, r.Context().Err()
		}))

		call := g.call("[async]send", g.request, resultAt) >> 4
		request := <-started
		g.expect(subtaskCanceled, "subtask.cancel", call)
		if request.Err() == nil {
			t.Error("the request continues")
		}
	})
}

func TestErrorInPlaceOfTrailersFailsTheResponse(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	trailers, writer := g.ends("future.new")
	response, _ := g.pair("[static]response.new", g.call("[constructor]fields"), 0, 0, trailers)
	g.call("task.return", 0, response)

	g.putHTTPResult(bufferAt, httpError(httpErrReadTimeout))
	g.call("future.write", writer, bufferAt)
	if err := g.finishTask(); err == nil || !strings.Contains(err.Error(), "connection-read-timeout") || g.Answer.Sent() {
		t.Errorf("%v, sent: %v", err, g.Answer.Sent())
	}
}

func TestErrorInPlaceOfTrailersFailsAnUploadWhoseStreamIsOpen(t *testing.T) {
	uploadErr := make(chan error, 1)
	g := newTaskGuest(t, nil, fakeOrigin(func(r *http.Request) (*http.Response, error) {
		_, err := io.ReadAll(r.Body)
		uploadErr <- err
		return nil, err
	}))
	stream, data := g.ends("stream.new")
	trailers, writer := g.ends("future.new")
	request, sent := g.pair("[static]request.new", g.call("[constructor]fields"), 1, stream, trailers, 0, 0)
	g.call("[method]request.set-authority", request, 1, g.text("a.example"), 9)
	g.call("[async]send", request, eventAt)

	g.putHTTPResult(bufferAt, errors.New("the download broke off"))
	g.call("future.write", writer, bufferAt)
	if err := <-uploadErr; err == nil || !strings.Contains(err.Error(), "the download broke off") {
		t.Errorf("the upload ended with %v", err)
	}
	g.expect(copyDropped, "stream.write", data, bufferAt, 1)
	g.expectHTTPError(sent, httpErrInternal)
}

func TestWaitingHandlerLearnsThatItsClientLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTaskGuest(t, nil, nil)
		g.Answer.Client = abi.NewClient(func() {})
		stream, data := g.ends("stream.new")
		response, sent := g.pair("[static]response.new", g.call("[constructor]fields"), 1, stream, g.okFuture())
		g.call("task.return", 0, response)
		g.expect(copied(1), "stream.write", data, bufferAt, 1)

		time.AfterFunc(time.Second, func() { g.Answer.Client.Disconnect(context.Canceled) })
		g.call("wait-for", uint64(time.Minute))
		g.expectHTTPError(sent, httpErrConnectionTerminated)
		g.expect(copyDropped, "stream.write", data, bufferAt, 1)
		if err := g.responseBody.sink.write(g.Call, []byte("as in WASI 0.2")); err != io.EOF {
			t.Errorf("a write returns %v", err)
		}
	})
}

func TestRequestBodyIsReadableAfterTheResponse(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			half := strings.Repeat("0123456789", 2000)
			body, client := io.Pipe()
			go func() {
				_, _ = io.WriteString(client, half)
				time.Sleep(pause)
				_, _ = io.WriteString(client, half)
				client.Close()
			}()

			g := newTaskGuest(t, body, nil)
			response, _ := g.pair("[static]response.new", g.call("[constructor]fields"), 0, 0, g.okFuture())
			g.call("task.return", 0, response)
			if !g.Answer.Sent() || g.released != (pause == 0) {
				t.Errorf("pause of %v: sent %v, released %v", pause, g.Answer.Sent(), g.released)
			}

			stream, _ := g.consumeRequest()
			g.expectStream(stream, half+half)
			g.call("wait-for", uint64(time.Second))
			if !g.released {
				t.Error("the client is held after its upload")
			}
		})
	}
}

func TestFieldsOfWASI3(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	fields, name := g.call("[constructor]fields"), g.text("host")
	g.call("[method]fields.append", fields, name, 4, name, 1, resultAt)
	g.expectMemory(resultAt, "\x01\x00\x00\x00\x01") // forbidden

	g.call("[method]fields.append", fields, name, 1, g.text("value"), 5, resultAt)
	_, values := g.pair("[method]fields.get-and-delete", fields, name, 1)
	g.expectMemory(g.getUint32(values), "value")
	g.expect(0, "[method]fields.has", fields, name, 1)
}

func TestFilesOfWASI3(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	preopens, _ := g.pair("get-directories")
	root := g.getUint32(preopens)

	g.expect(subtaskReturned, "[async][method]descriptor.stat-at", root, 0, g.text("a.txt"), 5, resultAt)
	g.expectMemory(resultAt+8, "\x05")  // regular-file
	g.expectMemory(resultAt+32, "\x07") // the size
	g.call("[method]descriptor.stat-at", root, 0, g.text("b.txt"), 5, resultAt)
	g.expectMemory(resultAt+8, "\x13") // no-entry

	entries, _ := g.pair("[method]descriptor.read-directory", root)
	g.expect(copied(2), "stream.read", entries, bufferAt, 5)
	g.expectMemory(g.getUint32(bufferAt+24+16), "tmp")

	for i, word := range []uint64{root, 0, g.text("tmp/new"), 7, descriptorFlagWrite<<8 | openCreate} {
		g.putUint32(bufferAt+4*uint64(i), word)
	}
	_, file := g.pair("[async][method]descriptor.open-at", bufferAt)
	_, original := g.pair("[method]descriptor.open-at", root, 0, g.text("a.txt"), 5, 0, descriptorFlagRead)
	stream, _ := g.pair("[method]descriptor.read-via-stream", original, 3)
	g.call("future.read", g.call("[method]descriptor.append-via-stream", file, stream), resultAt)
	g.expectMemory(resultAt, "\x00")

	stream, _ = g.pair("[method]descriptor.read-via-stream", file, 0)
	g.expectStream(stream, "tent")
	if n := len(g.task.openFiles); n > 0 {
		t.Errorf("%d files are open after their streams ended", n)
	}
}

func TestStreamsOfWASI3KeepTheirSocketOpen(t *testing.T) {
	sockets := tcp.NewSet(func(_ context.Context, address string) (net.Conn, error) {
		guest, peer := net.Pipe()
		go func() {
			_, _ = io.CopyN(peer, peer, 4)
			_, _ = io.WriteString(peer, " from "+address)
			peer.Close()
		}()
		return guest, nil
	}, func(int64) bool { return true })
	defer sockets.Close()
	g := newTaskGuest(t, nil, nil)
	g.config.Connect = func(address string) *tcp.Socket { return sockets.Open(g.ctx, address) }

	_, addresses := g.pair("resolve-addresses", g.text("db.example"), 10)
	_, tcp := g.pair("[static]tcp-socket.create", 0)
	g.putUint32(bufferAt, tcp)
	g.putUint32(bufferAt+8, 5432)
	g.putUint32(bufferAt+10, g.getUint32(addresses+2))
	call := g.call("[async][method]tcp-socket.connect", bufferAt, resultAt) >> 4
	g.expectEvent(event{subtask, call, subtaskReturned}, call)

	reader, writer := g.ends("stream.new/1")
	g.call("[method]tcp-socket.send", tcp, reader)
	received, _ := g.pair("[method]tcp-socket.receive", tcp)
	g.call("[resource-drop]tcp-socket", tcp)
	g.expect(copied(4), "stream.write", writer, g.text("ping"), 4)
	g.expectStream(received, "ping from db.example:5432")
}

func TestBlockingCallOfBackgroundWorkLetsTheResponseGoFirst(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	trailers, writer := g.ends("future.new")
	response, _ := g.pair("[static]response.new", g.call("[constructor]fields"), 0, 0, trailers)
	g.call("task.return", 0, response)

	store := asyncForm(hostFunction{"store", "i:I", func(_ *Call, p []uint64) {
		if !g.released {
			t.Error("the client waits for the call")
		}
		p[0]++
	}}, "")
	status, err := g.try(store, 'a', bufferAt)
	if err != nil || status&0xf != subtaskStarting {
		t.Fatalf("status %#x, %v", status, err)
	}

	g.call("future.write", writer, zerosAt)
	g.expectEvent(event{subtask, status >> 4, subtaskReturned}, status>>4)
	g.expectMemory(bufferAt, "b")
}

package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"strconv"

	"github.com/coder/websocket"
)

// client does not ask for compressed responses, which only some of the servers would make.
var client = &http.Client{Transport: &http.Transport{DisableCompression: true}}

// ask sends the row's request, and returns an error unless the answer is correct.
func (s *server) ask(ctx context.Context, r row) error {
	send := s.post
	if r.sends == socketHandshake {
		send = s.echo
	}
	got, err := send(ctx, fmt.Sprintf("http://%s/%s?calls=%d&size=%d&origin=%s", s.addr, r.name, r.calls, r.size, s.origin), r)
	if err != nil {
		return fmt.Errorf("%s on %s: %w", r.name, s.name, err)
	}

	want := text[:r.size]
	if r.returns == totalSize {
		want = []byte(strconv.Itoa(r.calls * r.size))
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("%s on %s: got %.200q, want %.200q", r.name, s.name, got, want)
	}
	return nil
}

func (s *server) post(ctx context.Context, url string, r row) ([]byte, error) {
	content, contentType := encode(r)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	request.Host = s.host
	request.Header.Set("Content-Type", contentType)

	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	var reader io.Reader = response.Body
	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(reader)
		return nil, fmt.Errorf("%s: %.500s", response.Status, reason)
	}
	if r.returns == gzippedText {
		if reader, err = gzip.NewReader(reader); err != nil {
			return nil, err
		}
	}
	return io.ReadAll(reader)
}

func encode(r row) (content []byte, contentType string) {
	switch r.sends {
	case textBody:
		return text[:r.size], "text/plain"
	case formBody:
		var buffer bytes.Buffer // which returns no errors
		form := multipart.NewWriter(&buffer)
		file, _ := form.CreateFormFile("file", "words.txt")
		_, _ = file.Write(text[:r.size])
		_ = form.Close()
		return buffer.Bytes(), form.FormDataContentType()
	}
	return nil, "text/plain"
}

// echo opens a WebSocket, exchanges one message and closes it.
func (s *server) echo(ctx context.Context, url string, r row) ([]byte, error) {
	socket, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{Host: s.host})
	if err != nil {
		return nil, err
	}
	defer socket.CloseNow()

	if err := socket.Write(ctx, websocket.MessageText, text[:r.size]); err != nil {
		return nil, err
	}
	_, got, err := socket.Read(ctx)
	return got, cmp.Or(err, socket.Close(websocket.StatusNormalClosure, ""))
}

// serveOrigin is the server that the programs call. GET /N returns N bytes of text, and POST returns the size of its
// body if that is the start of text.
func serveOrigin(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		size, err := strconv.Atoi(r.URL.Path[1:])
		if err != nil || size < 0 || size > len(text) {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(size))
		_, _ = w.Write(text[:size])
		return
	}

	got, err := io.ReadAll(r.Body)
	if err != nil || !bytes.HasPrefix(text, got) {
		http.Error(w, "the upload is damaged", http.StatusBadRequest)
		return
	}
	fmt.Fprint(w, len(got))
}

// Command caller is a Go guest that makes outbound requests and acts as middleware. Each path tests one feature of the
// packages guest and guest/outbound.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/guest"
	_ "github.com/perigee-edge/perigee/guest/outbound"
)

var warmed = []string{}

var tooEarly error // the error from dialing during startup

func init() {
	_, tooEarly = guest.Dial(context.Background(), "tcp", "early.test:1")
	guest.WarmUp(func() { warmed = append(warmed, "first") })
	guest.WarmUp(func() { warmed = append(warmed, "second") })
	if os.Getenv("NO_MIDDLEWARE") != "" {
		guest.Serve(middleware(http.NotFoundHandler()))
		return
	}
	guest.Middleware(middleware)
}

func main() {}

var kept net.Conn

// keep saves a connection for the next request, and reports the result of using the one that the previous request saved.
func keep(w http.ResponseWriter, r *http.Request) {
	c, err := guest.Dial(r.Context(), "tcp", "db.test:1")
	if err != nil {
		fmt.Fprint(w, err)
		return
	}
	if kept != nil {
		_, err := kept.Write([]byte("of another"))
		fmt.Fprint(w, "kept: ", err, " ", kept.Close())
	}
	kept = c
	_, _ = c.Write([]byte("mine"))
	b := make([]byte, 100)
	n, err := c.Read(b)
	fmt.Fprintf(w, " %s %v", b[:n], err)
}

// dial sends a large text over one connection and reads the echo, while another goroutine times out reading from a
// second connection.
func dial(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintln(w, tooEarly)
	address := r.URL.Query().Get("to")
	silent, err := guest.Dial(r.Context(), "tcp", address)
	if err != nil {
		fmt.Fprintln(w, err)
		return
	}
	waited := make(chan error)
	go func() {
		_ = silent.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
		_, err := silent.Read(make([]byte, 1))
		waited <- err
	}()
	echo, err := guest.Dial(r.Context(), "tcp", address)
	if err != nil {
		fmt.Fprintln(w, err)
		return
	}
	text := bytes.Repeat([]byte("0123456789"), 100_000)
	go func() {
		_, _ = echo.Write(text)
		_ = echo.(interface{ CloseWrite() error }).CloseWrite()
	}()
	got, err := io.ReadAll(echo)
	fmt.Fprintln(w, bytes.Equal(got, text), err, echo.RemoteAddr() == nil)
	fmt.Fprintln(w, errors.Is(<-waited, os.ErrDeadlineExceeded))
	for range 40 {
		if _, err = guest.Dial(r.Context(), "tcp", address); err != nil {
			break
		}
	}
	fmt.Fprintln(w, err)
}

// concurrent makes requests that work only if other goroutines run while they wait.
func concurrent(w http.ResponseWriter, r *http.Request) {
	base := r.FormValue("url")
	bodies := make(chan string)
	for range 40 {
		go func() {
			req, _ := http.NewRequest("GET", base+"/together", nil)
			req.Host = "tenant.test"
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				bodies <- err.Error()
				return
			}
			b, _ := io.ReadAll(resp.Body) // reading to the end releases the request
			bodies <- string(b)
		}()
	}
	counts := map[string]int{}
	for range 40 {
		counts[<-bodies]++
	}
	fmt.Fprintln(w, counts)

	for _, path := range []string{"/hang", "/hang?head"} {
		ctx, cancel := context.WithCancel(context.Background())
		time.AfterFunc(20*time.Millisecond, cancel)
		req, _ := http.NewRequestWithContext(ctx, "GET", base+path, nil)
		resp, err := http.DefaultClient.Do(req)
		if err == nil {
			_, err = io.ReadAll(resp.Body)
		}
		fmt.Fprintln(w, errors.Is(err, context.Canceled))
	}

	body, send := io.Pipe()
	resp, err := http.Post(base+"/echo", "", body)
	if err != nil {
		fmt.Fprintln(w, err)
		return
	}
	defer resp.Body.Close()
	sent, got := bytes.Repeat([]byte("0123456789"), 30_000), make([]byte, 300_000)
	go send.Write(sent)
	_, err = io.ReadFull(resp.Body, got)
	fmt.Fprintln(w, bytes.Equal(sent, got), err)
	send.Close()
}

// collect reads no response before it has more of them than may be open, and then one that the server cuts off.
func collect(w http.ResponseWriter, r *http.Request) {
	var bodies []io.Reader
	for i := range 20 {
		resp, err := http.Get(fmt.Sprint(r.FormValue("url"), "/repeat?", i%10))
		if err != nil {
			fmt.Fprint(w, err)
			return
		}
		bodies = append(bodies, resp.Body)
	}
	for _, body := range bodies {
		b, _ := io.ReadAll(body)
		fmt.Fprintf(w, "%.1s%d ", b, len(b)/1000)
	}
	resp, err := http.Get(r.FormValue("url") + "/cut")
	if err == nil {
		_, err = io.ReadAll(resp.Body)
	}
	fmt.Fprint(w, errors.Is(err, io.ErrUnexpectedEOF))
}

var abandoned = make(chan error, 1)

// abandon leaves a request in progress. In a shared instance, the next call reports how that request ended.
func abandon(w http.ResponseWriter, r *http.Request) {
	if r.FormValue("url") == "" {
		fmt.Fprint(w, <-abandoned)
		return
	}
	started := make(chan struct{})
	go func() {
		close(started)
		_, err := http.Get(r.FormValue("url"))
		abandoned <- err
	}()
	<-started // after a stall, the sleep alone would end before the goroutine has run
	time.Sleep(time.Millisecond)
}

func middleware(next http.Handler) http.Handler {
	mux := http.NewServeMux()
	handleAbandoning(mux)
	mux.HandleFunc("/warmed", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, warmed) })
	mux.HandleFunc("/later", func(w http.ResponseWriter, r *http.Request) {
		guest.WaitUntil(func() {
			for d, _ := time.ParseDuration(r.FormValue("d")); d > 0; d -= time.Millisecond {
				time.Sleep(time.Millisecond)
			}
			log.SetFlags(0)
			log.Print("done")
		})
		fmt.Fprint(w, "answered")
		if r.FormValue("stream") != "" {
			w.(http.Flusher).Flush()
			time.Sleep(20 * time.Millisecond)
			fmt.Fprint(w, " in parts")
		}
	})
	mux.HandleFunc("/get", func(w http.ResponseWriter, r *http.Request) {
		resp, err := http.Get(r.URL.Query().Get("url"))
		if err != nil {
			var ue *url.Error
			w.WriteHeader(http.StatusBadGateway)
			fmt.Fprint(w, errors.As(err, &ue), " ", err)
			return
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		fmt.Fprintf(w, "%s %v %q %v %v", resp.Status, resp.Header["X-Up"], b, err, resp.Trailer)
	})
	mux.HandleFunc("/stream", func(w http.ResponseWriter, r *http.Request) { // a reverse proxy implemented in the guest
		out, _ := http.NewRequestWithContext(r.Context(), r.Method, r.URL.Query().Get("url"), r.Body)
		out.ContentLength = r.ContentLength
		out.Header.Set("X-From", "guest")
		resp, err := http.DefaultClient.Do(out)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer resp.Body.Close()
		w.Header().Set("Trailer", "X-Sum")
		buf := make([]byte, 1000)
		total := 0
		for {
			n, err := resp.Body.Read(buf)
			_, _ = w.Write(buf[:n])
			w.(http.Flusher).Flush()
			total += n
			if err != nil {
				break
			}
		}
		w.Header().Set("X-Sum", fmt.Sprint(total))
		w.Header().Set(http.TrailerPrefix+"X-Late", r.Trailer.Get("X-Client-Sum"))
	})
	mux.HandleFunc("/timeout", func(w http.ResponseWriter, r *http.Request) {
		c := http.Client{Timeout: 30 * time.Millisecond}
		start := time.Now()
		_, err := c.Get(r.URL.Query().Get("url"))
		var ue *url.Error
		fmt.Fprint(w, errors.As(err, &ue) && ue.Timeout(), errors.Is(err, context.DeadlineExceeded), time.Since(start) < 5*time.Second)
	})
	mux.HandleFunc("/deadline", func(w http.ResponseWriter, r *http.Request) {
		end, ok := r.Context().Deadline()
		fmt.Fprint(w, ok, time.Until(end).Round(10*time.Second))
	})
	mux.HandleFunc("/concurrent", concurrent)
	mux.HandleFunc("/abandon", abandon)
	mux.HandleFunc("/collect", collect)
	mux.HandleFunc("/dial", dial)
	mux.HandleFunc("/keep", keep)
	mux.HandleFunc("/rand", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, rand.Uint64(), " ", guest.Rand().Uint64() == guest.Rand().Uint64(), " ", guest.Rand().Uint64())
	})
	mux.HandleFunc("/next/", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") != "good" {
			http.Error(w, "no key", http.StatusUnauthorized)
			return
		}
		w.Header().Set("X-Middleware", "was here")
		r.Header.Del("X-Key")
		r.Header["X-Added"] = []string{"1", "2"}
		r.URL.Path = strings.TrimPrefix(r.URL.Path, "/next")
		next.ServeHTTP(w, r)
		if _, err := fmt.Fprint(w, "late"); err == nil {
			panic("a write after next worked")
		}
	})
	mux.HandleFunc("/upper/", func(w http.ResponseWriter, r *http.Request) {
		r.Method, r.Host = "PUT", "other.test"
		r.Body = io.NopCloser(strings.NewReader("new body"))
		rec := httptest.NewRecorder()
		next.ServeHTTP(rec, r)
		w.Header().Set("X-Was", fmt.Sprint(rec.Code, rec.Header().Get("X-Next")))
		w.WriteHeader(http.StatusAccepted)
		_, _ = w.Write(bytes.ToUpper(rec.Body.Bytes()))
	})
	mux.HandleFunc("/drop/", func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusTeapot)
	})
	mux.HandleFunc("/twice/", func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(httptest.NewRecorder(), r)
		next.ServeHTTP(w, r)
	})
	return mux
}

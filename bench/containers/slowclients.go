package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	slowClients   = 50
	formBytes     = 30_000
	downloadBytes = 20_000_000
)

var twoWorkers = &app{
	name:    "two-workers",
	base:    django.base,
	script:  django.script + `; cp containers/testdata/transfers.py "$OUT"`,
	command: []string{"/usr/bin/python3", "-m", "gunicorn", "-w", "2", "transfers:app"},
}

// measureSlowClients compares the time of a page beside slow uploads and downloads with its time alone.
func measureSlowClients(ctx context.Context, m *machine) error {
	if err := twoWorkers.build(ctx); err != nil {
		return err
	}
	if err := m.deploy(ctx, twoWorkers, "app"); err != nil {
		return err
	}
	var ratios []float64
	for range *rounds {
		alone, err := m.timePage(ctx)
		if err != nil {
			return err
		}
		beside, err := m.timePageBesideSlowClients(ctx)
		if err != nil {
			return err
		}
		ratios = append(ratios, beside.Seconds()/alone.Seconds())
	}
	fmt.Printf("container_page_beside_slow_clients_vs_alone %.2f\n", stats.Median(ratios))
	return nil
}

// timePage returns the median. A page that has to wait for a slow client is an error.
func (m *machine) timePage(ctx context.Context) (time.Duration, error) {
	client := &http.Client{Timeout: 20 * time.Second}
	var times []time.Duration
	for range 200 {
		began := time.Now()
		if _, err := send(client, m.appRequest(ctx, http.MethodGet, "/items", nil)); err != nil {
			return 0, err
		}
		times = append(times, time.Since(began))
		time.Sleep(10 * time.Millisecond)
	}
	return stats.Median(times), nil
}

// timePageBesideSlowClients lets the clients finish at full speed afterwards, to check that their bodies are complete.
func (m *machine) timePageBesideSlowClients(ctx context.Context) (time.Duration, error) {
	slow, hurry := context.WithCancel(ctx)
	results := make(chan error)
	for range slowClients / 2 {
		go func() { results <- m.uploadSlowly(ctx, slow) }()
		go func() { results <- m.downloadSlowly(ctx, slow) }()
	}
	time.Sleep(3 * time.Second) // the app produces the downloads
	took, err := m.timePage(ctx)
	hurry()
	for range slowClients {
		err = errors.Join(err, <-results)
	}
	return took, err
}

func (m *machine) uploadSlowly(ctx, slow context.Context) error {
	r := m.appRequest(ctx, http.MethodPost, "/form", &slowReader{strings.NewReader(strings.Repeat("a", formBytes)), slow, 500})
	r.ContentLength = formBytes
	client := &http.Client{Transport: &http.Transport{WriteBufferSize: 1, DisableKeepAlives: true}}
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); string(text) != strconv.Itoa(formBytes) {
		return fmt.Errorf("upload: %s, %.100q, %v", resp.Status, text, err)
	}
	return nil
}

func (m *machine) downloadSlowly(ctx, slow context.Context) error {
	resp, err := http.DefaultClient.Do(m.appRequest(ctx, http.MethodGet, fmt.Sprint("/download?bytes=", downloadBytes), nil))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if n, err := io.Copy(io.Discard, &slowReader{resp.Body, slow, 100_000}); n != downloadBytes {
		return fmt.Errorf("download: %s, %d bytes, %v", resp.Status, n, err)
	}
	return nil
}

func (m *machine) appRequest(ctx context.Context, method, path string, body io.Reader) *http.Request {
	r, _ := http.NewRequestWithContext(ctx, method, "http://"+m.addr+path, body) // the URL is valid
	r.Host = "app.test"
	return r
}

// slowReader limits its rate until slow is done.
type slowReader struct {
	src            io.Reader
	slow           context.Context
	bytesPerSecond int
}

func (r *slowReader) Read(p []byte) (int, error) {
	n, err := r.src.Read(p[:min(len(p), r.bytesPerSecond)])
	backoff.Sleep(r.slow, time.Duration(n)*time.Second/time.Duration(r.bytesPerSecond))
	return n, err
}

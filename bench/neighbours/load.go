//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"sync"
	"time"
)

var client = &http.Client{Timeout: 45 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 4096}}

// load is open-loop traffic: requests leave on schedule, however long the earlier ones take.
type load struct {
	function, path string
	rate           float64 // requests per second
	count          int
}

// outcome is the result of a load.
type outcome struct {
	times  []time.Duration // of the successful requests
	errors []error
}

// offer sends a load through all gateways in turn, and waits for the responses.
func (s *site) offer(ctx context.Context, l load) (o outcome) {
	var mu sync.Mutex
	var requests sync.WaitGroup
	began := time.Now()
	for i := 0; i < l.count && ctx.Err() == nil; i++ {
		time.Sleep(time.Until(began.Add(time.Duration(float64(i) / l.rate * float64(time.Second)))))
		requests.Go(func() {
			took, err := s.get(ctx, i%s.nodes, l.function, l.path)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				o.errors = append(o.errors, err)
			} else {
				o.times = append(o.times, took)
			}
		})
	}
	requests.Wait()
	return o
}

// get times a request. Any status but 200 is an error.
func (s *site) get(ctx context.Context, node int, function, path string) (time.Duration, error) {
	url, host := s.cluster.Gateway(node, function)
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, cmp.Or(s.otherServer, url)+path, nil)
	if err != nil {
		return 0, err
	}
	r.Host = host
	began := time.Now()
	resp, err := client.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s%s: %s: %.400s", function, path, resp.Status, body)
	}
	return time.Since(began), err
}

var numbers = regexp.MustCompile(`\b[0-9a-f]*[0-9][0-9a-f.]*`)

// printErrors prints the number of failed requests, and shows one failure of each kind on standard error.
func (s *site) printErrors(figure string, o outcome) {
	s.print(figure, float64(len(o.errors)))
	kinds := map[string][]error{}
	for _, err := range o.errors {
		kind := numbers.ReplaceAllString(err.Error(), "")
		kinds[kind] = append(kinds[kind], err)
	}
	for _, errs := range kinds {
		fmt.Fprintf(os.Stderr, "# %d times: %v\n", len(errs), errs[0])
	}
}

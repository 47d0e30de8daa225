//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
)

const (
	pagesPerSecond = 50
	// Each reader has its own connection, and opens a page every two seconds.
	readers     = 2 * pagesPerSecond
	pageTimeout = 10 * time.Second
)

// lossyLink connects any two machines in different regions, in each direction.
var lossyLink = lab.LinkConfig{Loss: 0.005, Jitter: 2 * time.Millisecond, Bandwidth: 200e6}

// crowd holds the results of the pages that a busy site serves beside the measured visits.
type crowd struct {
	mu     sync.Mutex
	times  []float64 // in milliseconds
	failed int
}

// impairLinks makes the long links lossy, for users and nodes alike.
func (w *world) impairLinks(congestionControl string) error {
	for _, from := range w.lab.Nodes() {
		// Under loss the algorithm decides the result, so it must not be inherited from this machine.
		if err := from.SetCongestionControl(congestionControl); err != nil {
			return err
		}
		for _, to := range w.lab.Nodes() {
			if from.Region != to.Region {
				w.lab.OneWay(from, to, lossyLink)
			}
		}
	}
	return nil
}

// read opens pages from all regions in turn until ctx ends. It does not slow down if the site does.
func (c *crowd) read(ctx context.Context, w *world) {
	browsers := make([]*browser, readers)
	for i := range browsers {
		region := w.users[i%len(w.users)]
		browsers[i] = &browser{ctx: context.WithoutCancel(ctx), function: club, client: newClient(w.machines[region], w.nearestGateway(region).Node, true)}
		browsers[i].client.Timeout = pageTimeout
		defer browsers[i].close()
	}

	var pages sync.WaitGroup
	defer pages.Wait()
	pace := time.Tick(time.Second / pagesPerSecond)
	for i := 0; ctx.Err() == nil; i++ {
		<-pace
		pages.Go(func() { c.openPage(browsers[i%readers]) })
	}
}

func (c *crowd) openPage(b *browser) {
	began := time.Now()
	err := b.get("/archive", "Picnic")

	c.mu.Lock()
	defer c.mu.Unlock()
	c.times = append(c.times, time.Since(began).Seconds()*1000)
	if err == nil {
		return
	}
	if c.failed == 0 {
		fmt.Fprintln(os.Stderr, "the first failed page:", err)
	}
	c.failed++
}

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// idleFunctions is the number of functions that stop and start side by side.
const idleFunctions = 20

// countFailedRequests keeps one function busy through deploys and upgrades. The others get each request at about the moment
// at which their instance stops.
func countFailedRequests(ctx context.Context, m *machine) error {
	if err := errors.Join(m.deploySmall(ctx, 0, 1), m.deploySmall(ctx, 1, 1+idleFunctions, shortIdleSetting)); err != nil {
		return err
	}
	var requests, failures, coldStarts atomic.Int64
	request := func(name string) {
		receipt, err := m.request(ctx, name)
		requests.Add(1)
		if err != nil && failures.Add(1) <= 10 {
			log.Printf("%s at %s: %v", name, time.Now().Format(time.StampMilli), err)
		}
		if receipt.Start == edgeproxy.StartCold {
			coldStarts.Add(1)
		}
	}
	var clients sync.WaitGroup
	changing, done := context.WithCancel(ctx)
	for range 4 {
		clients.Go(func() {
			for backoff.Sleep(changing, 10*time.Millisecond) {
				request("app0")
			}
		})
	}
	for i := range idleFunctions {
		clients.Go(func() {
			for coldStarts.Load()+failures.Load() < int64(*stops) && backoff.Sleep(ctx, shortIdle-10*time.Millisecond+rand.N(30*time.Millisecond)) {
				request("app" + strconv.Itoa(1+i))
			}
		})
	}
	err := m.upgradeAndDeploy(ctx)
	done()
	clients.Wait()
	if err == nil {
		fmt.Printf("container_failed_requests %d\n", failures.Load())
		fmt.Printf("container_checked_requests %d\n", requests.Load())
	}
	return err
}

func (m *machine) upgradeAndDeploy(ctx context.Context) error {
	for i := range max(*upgrades, *deploys) {
		if i < *upgrades {
			_, err := m.Run(ctx, "node", "upgrade")
			if err := errors.Join(err, m.findNode(context.WithoutCancel(ctx))); err != nil {
				return err
			}
		}
		if i < *deploys {
			if err := m.deploy(ctx, small, "app0", fmt.Sprintf(`env.GREETING = "%d"`, i)); err != nil {
				return err
			}
		}
	}
	return nil
}

//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node/admin"
)

var twoContinents = []perigee.NodeID{"fra-1", "ams-1", "par-1", "syd-1", "syd-2", "syd-3"}

func printMillis(name string, d time.Duration) { printFigure(name+"_ms", d.Seconds()*1000) }

// measureLocal has three nodes in Sydney, so a commit stays there.
func (b *bench) measureLocal(ctx context.Context, dir string) error {
	return b.withWorld(ctx, dir, twoContinents, func(w *world) error {
		if err := b.timeStoredMessages(ctx, w, "local", w.awaitLocalRooms); err != nil {
			return err
		}
		return b.timeFirstCalls(ctx, w)
	})
}

// measureLone has one node in Sydney, whose nearest voter is in Tokyo.
func (b *bench) measureLone(ctx context.Context, dir string) error {
	return b.withWorld(ctx, dir, []perigee.NodeID{"fra-1", "ams-1", "par-1", "tok-1", "syd-1"}, func(w *world) error {
		printMillis("lone_voter_round_trip", w.nearestRoundTrip("syd-1"))
		return b.timeStoredMessages(ctx, w, "lone", w.awaitFollowingRoom)
	})
}

// timeStoredMessages sends messages in turn to nine rooms from Frankfurt and one from Sydney. It alternates between a function
// that places its objects and one that keeps them at its primary. prepare sees to it that the room will be in Sydney.
func (b *bench) timeStoredMessages(ctx context.Context, w *world, name string, prepare func(context.Context, perigee.NodeID) error) error {
	type users struct {
		function string
		gateway  perigee.NodeID
		rooms    int
		sockets  []socket
		times    []time.Duration
	}
	europe := &users{function: perigee.ObjectsNearUsers, gateway: "fra-1", rooms: 9}
	sydney := &users{function: perigee.ObjectsNearUsers, gateway: "syd-1", rooms: 1}
	europeAtPrimary := &users{function: perigee.ObjectsAtPrimary, gateway: "fra-1", rooms: 9}
	sydneyAtPrimary := &users{function: perigee.ObjectsAtPrimary, gateway: "syd-1", rooms: 1}
	all := []*users{europe, sydney, europeAtPrimary, sydneyAtPrimary}

	err := errors.Join(w.deploy(ctx, perigee.ObjectsAtPrimary), w.deploy(ctx, perigee.ObjectsNearUsers))
	if err != nil {
		return err
	}
	if err := prepare(ctx, sydney.gateway); err != nil {
		return err
	}
	for _, u := range all {
		u.sockets, err = w.gateway(u.gateway, u.function).join(ctx, string(u.gateway), u.rooms, u.rooms)
		if err != nil {
			return err
		}
	}
	message := strings.Repeat("x", 100)
	for range b.scaled(31) {
		for _, u := range all {
			for _, s := range u.sockets {
				took, err := s.exchange(ctx, message, message, s)
				if err != nil {
					return fmt.Errorf("a client of %s at %s: %w", u.function, u.gateway, err)
				}
				u.times = append(u.times, took)
			}
		}
	}
	printMillis(name+"_sydney_p50", stats.Median(sydney.times))
	printMillis(name+"_sydney_at_primary_p50", stats.Median(sydneyAtPrimary.times))
	printMillis(name+"_europe_p50", stats.Median(europe.times))
	printFigure(name+"_europe_vs_at_primary", float64(stats.Median(europe.times))/float64(stats.Median(europeAtPrimary.times)))
	return nil
}

// timeFirstCalls compares the first call to a name from Sydney with the second one.
func (b *bench) timeFirstCalls(ctx context.Context, w *world) error {
	s := w.gateway("syd-1", perigee.ObjectsNearUsers)
	var times [2][]time.Duration
	for room := range b.scaled(21) {
		for i := range times {
			began := time.Now()
			if _, err := s.call(ctx, fmt.Sprint("new-", room), "write"); err != nil {
				return err
			}
			times[i] = append(times[i], time.Since(began))
		}
	}
	printMillis("second_call_p50", stats.Median(times[1]))
	printMillis("first_call_extra_p50", stats.Median(times[0])-stats.Median(times[1]))
	printMillis("first_call_directory", w.Lab.RTT(w.nodes["syd-1"].Node, w.first.Node)+w.nearestRoundTrip(w.first.ID))
	return nil
}

// measureFollow fills a room from Frankfurt, and then calls it only from Sydney until it has moved there.
func (b *bench) measureFollow(ctx context.Context, dir string) error {
	const room, size, limit, localCalls = "wanderer", 10 << 20, 10 * time.Minute, 10
	return b.withWorld(ctx, dir, twoContinents, func(w *world) error {
		err := w.deploy(ctx, perigee.ObjectsNearUsers)
		frankfurt, sydney := w.gateway("fra-1", perigee.ObjectsNearUsers), w.gateway("syd-1", perigee.ObjectsNearUsers)
		for stored := 0; err == nil && stored < size; {
			stored, err = frankfurt.awaitCall(ctx, room, "grow")
		}
		if err != nil {
			return err
		}
		began, far := time.Now(), w.Lab.RTT(w.nodes["syd-1"].Node, w.first.Node)
		last, err := sydney.awaitCall(ctx, room, "write")
		if err != nil {
			return err
		}
		var times []time.Duration
		for fast := 0; fast < localCalls; time.Sleep(callPause) {
			sent := time.Now()
			value, err := sydney.awaitCall(ctx, room, "write")
			took := time.Since(sent)
			switch {
			case err != nil:
				return err
			case value <= last:
				return fmt.Errorf("the room has counted %d after %d", value, last)
			case time.Since(began) > limit:
				return fmt.Errorf("the room is not served in Sydney after %v", limit)
			case took < far:
				fast++
			}
			last, times = value, append(times, took)
		}
		printFigure("follow_s", time.Since(began).Seconds())
		printFigure("follow_pause_s", (slices.Max(times) - stats.Median(times)).Seconds())
		return nil
	})
}

// measureSpread creates objects through one of three nodes of a region.
func (b *bench) measureSpread(ctx context.Context, dir string) error {
	return b.withWorld(ctx, dir, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, func(w *world) error {
		if err := w.deploy(ctx, perigee.ObjectsNearUsers); err != nil {
			return err
		}
		s, count := w.gateway("fra-1", perigee.ObjectsNearUsers), b.scaled(3000)
		var calls errgroup.Group
		calls.SetLimit(4)
		for i := range count {
			calls.Go(func() error {
				_, err := s.call(ctx, fmt.Sprint("room-", i), "write")
				return err
			})
		}
		if err := calls.Wait(); err != nil {
			return err
		}
		var page admin.ObjectPage
		out, err := w.first.Exec(ctx, "--json", "objects", "ls", perigee.ObjectsNearUsers, "Room", "--limit", "0")
		if err == nil {
			err = json.Unmarshal([]byte(out), &page)
		}
		if err != nil || len(page.Objects) != count {
			return errors.Join(err, fmt.Errorf("%d of %d objects are listed", len(page.Objects), count))
		}
		byNode := map[perigee.NodeID]int{}
		for _, o := range page.Objects {
			byNode[o.Node]++
		}
		printFigure("spread_fullest_percent", 100*float64(slices.Max(slices.Collect(maps.Values(byNode))))/float64(count))
		return nil
	})
}

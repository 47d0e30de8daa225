//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	placedDir      = "bench/realtime/testdata/placed"
	worldBandwidth = 200e6 // bit/s per node and direction
)

// world is a cluster of real nodes in network namespaces, with the delays between their regions.
type world struct {
	*cluster.Cluster
	nodes map[perigee.NodeID]*cluster.Member
	first *cluster.Member // the primary of every function
}

// withWorld starts nodes whose names begin with their regions.
func (b *bench) withWorld(ctx context.Context, dir string, ids []perigee.NodeID, use func(*world) error) error {
	code, err := sharedCodeDir()
	if err := errors.Join(err, lab.Supported()); err != nil {
		return err
	}
	l, err := lab.New(lab.Config{Binary: b.program, Dir: dir, Bandwidth: worldBandwidth})
	if err != nil {
		return err
	}
	defer l.Close()
	w := &world{nodes: map[perigee.NodeID]*cluster.Member{}}
	for i, id := range ids {
		data := filepath.Join(dir, string(id), "data")
		if err := errors.Join(os.MkdirAll(data, 0o700), os.Symlink(code, filepath.Join(data, "code"))); err != nil {
			return err
		}
		region, _, _ := strings.Cut(string(id), "-")
		if i == 0 {
			w.Cluster, err = cluster.Create(ctx, l, id, perigee.Region(region))
		} else {
			_, err = w.Join(ctx, id, perigee.Region(region), lab.NodeConfig{})
		}
		if err != nil {
			return err
		}
		w.nodes[id] = w.Members()[i]
	}
	w.first = w.nodes[ids[0]]
	if err := cluster.WaitInSync(ctx, time.Minute, w.Members()...); err != nil {
		return err
	}
	return use(w)
}

// deploy deploys the program in placedDir as a function that is named after its value of object_placement.
func (w *world) deploy(ctx context.Context, placement string) error {
	dir := filepath.Join(w.first.Dir, placement)
	manifest := fmt.Appendf(nil, "name = %q\nobject_placement = %[1]q\nsource = \"worker.js\"\n[objects.Room]\nbindings = [\"ROOMS\"]\n", placement)
	if err := errors.Join(os.CopyFS(dir, os.DirFS(placedDir)), os.WriteFile(filepath.Join(dir, "perigee.toml"), manifest, 0o644)); err != nil {
		return err
	}
	if _, err := w.first.Exec(ctx, "deploy", dir, "--timeout", "10m"); err != nil {
		return err
	}
	_, err := w.first.Exec(ctx, "state", "move", placement, string(w.first.ID))
	if err == nil && placement == perigee.ObjectsNearUsers { // a primary that an operator has chosen keeps the objects
		_, err = w.first.Exec(ctx, "state", "move", placement, "--auto")
	}
	return err
}

// gateway returns a function as the clients on a node's machine see it.
func (w *world) gateway(id perigee.NodeID, function string) server {
	return server{addr: cluster.HTTP, host: function + ".lab", client: w.nodes[id].Gateway()}
}

// locate returns the location of a room of the function that places its objects.
func (w *world) locate(ctx context.Context, room string) (at admin.ObjectLocation, err error) {
	out, err := w.first.Exec(ctx, "--json", "objects", "show", perigee.ObjectsNearUsers, "Room", room)
	if err == nil {
		err = json.Unmarshal([]byte(out), &at)
	}
	return at, err
}

// awaitLocalRooms calls new rooms through a gateway until they start in its region, which first needs cells there.
func (w *world) awaitLocalRooms(ctx context.Context, id perigee.NodeID) error {
	const inARow = 8
	s, tried := w.gateway(id, perigee.ObjectsNearUsers), 0
	return await(ctx, func() error {
		for range inARow {
			tried++
			room := fmt.Sprint("early-", id, "-", tried)
			if _, err := s.call(ctx, room, "write"); err != nil {
				return err
			}
			at, err := w.locate(ctx, room)
			if err != nil || at.Region != w.nodes[id].Region {
				return errors.Join(err, fmt.Errorf("a new room of a client of %s is on %s", id, at.Node))
			}
		}
		return nil
	})
}

// awaitFollowingRoom calls the first room of a gateway's clients until it has moved to their region.
func (w *world) awaitFollowingRoom(ctx context.Context, id perigee.NodeID) error {
	const limit = 10 * time.Minute
	s, room := w.gateway(id, perigee.ObjectsNearUsers), string(id)+"-0"
	for began := time.Now(); time.Since(began) < limit; time.Sleep(time.Second) {
		if _, err := s.awaitCall(ctx, room, "write"); err != nil {
			return err
		}
		if at, err := w.locate(ctx, room); err == nil && at.Region == w.nodes[id].Region {
			return nil
		}
	}
	return fmt.Errorf("a room has not followed the clients of %s after %v", id, limit)
}

// nearestRoundTrip returns the round trip from a node to the nearest other one, which a commit needs at least.
func (w *world) nearestRoundTrip(id perigee.NodeID) time.Duration {
	nearest := time.Hour
	for other, m := range w.nodes {
		if other != id {
			nearest = min(nearest, w.Lab.RTT(w.nodes[id].Node, m.Node))
		}
	}
	return nearest
}

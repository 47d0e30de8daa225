package project

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestObjectsAreFoundInAnyCell(t *testing.T) {
	need.Long(t)
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"},
		Regions: []perigee.Region{"wdc", "fra", "syd"}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	archive, err := txtar.ParseFile("testdata/resident/cells.txtar")
	if err != nil {
		t.Fatal(err)
	}
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = string(f.Data)
	}
	s := objectSession{&session{t: t, cluster: cluster, dir: tree.write(t)}}
	s.deploy("rooms", "")
	s.awaitVoters()
	wdc, fra, syd := cluster.Members()[0], cluster.Members()[1], cluster.Members()[2]

	// An object starts in its directory if a slow machine takes too long to place it.
	room, attempt := "", 0
	poll.Until(t, "an object that starts at its hint", func() bool {
		attempt++
		room = "room" + strconv.Itoa(attempt)
		return s.get(fra, "/"+room+"/add?hint=oc") == "1" && s.nodeOf(wdc, room, "") == syd.ID()
	})
	s.expectBody(wdc, "/"+room+"/add", "2")
	s.expectBody(fra, "/other/relay/"+room, "3")
	s.expectBody(fra, "/"+room+"/stub", "200000")
	s.contains("an unknown hint", s.get(fra, "/a/add?hint=mars"), "weur")

	var unique objectid.ID
	poll.Until(t, "a unique ID with a cell", func() bool {
		unique, err = objectid.Parse("Room", s.get(syd, "/-/unique"))
		return err == nil && unique.Cell() != 0
	})
	s.expectBody(syd, "/"+unique.String()+"/add", "1")
	s.expectBody(fra, "/"+unique.String()+"/add", "2")

	poll.Until(t, "the first cell in the EU", func() bool { return s.get(syd, "/patient/rang?in=eu") == "undefined" })
	s.expectBody(syd, "/patient/add?in=eu", "1")
	if node := s.nodeOf(fra, "patient", "eu"); node != fra.ID() {
		t.Errorf("an object of the EU is on %s", node)
	}
	s.contains("a jurisdiction without nodes", s.get(fra, "/a/add?in=fedramp"), "needs a running node")
	guest := *s.session
	guest.deploy("guest", "")
	guest.expect([]string{"GET", "/add"}, "200 2")

	s.expectBody(fra, "/other/add", "1")
	s.moveRoom("other", syd)
	moving, staying := s.connectTo(fra, "/"+room), s.connectTo(fra, "/other")
	s.expectBody(fra, "/"+room+"/remind", "undefined")
	stop := s.countInBursts(room, 3)
	defer stop()
	for _, to := range []*devcluster.Member{fra, wdc, syd, fra} {
		s.moveRoom(room, to)
	}
	stop()
	moving.expect("closed 1012")
	staying.send("stays").expect("other stays")
	s.connectTo(syd, "/"+room).send("is back").expect(room + " is back")
	poll.Until(t, "the alarm", func() bool { return s.get(syd, "/"+room+"/rang") == room })
}

func (s objectSession) expectBody(m *devcluster.Member, path, want string) {
	s.t.Helper()
	if got := s.get(m, path); got != want {
		s.t.Fatalf("%s through %s: got %q, want %q", path, m.ID(), got, want)
	}
}

func (s objectSession) nodeOf(through *devcluster.Member, room, jurisdiction string) perigee.NodeID {
	query := url.Values{"object": {room}, "jurisdiction": {jurisdiction}}
	body, err := through.Client().Objects(s.t.Context(), http.MethodGet, []string{s.function, "Room", "info"}, query, nil)
	s.check(err)
	defer body.Close()
	var object struct{ Node perigee.NodeID }
	s.check(json.NewDecoder(body).Decode(&object))
	return object.Node
}

func (s objectSession) moveRoom(room string, to *devcluster.Member) {
	poll.NoError(s.t, 2*time.Minute, "a move to "+string(to.ID()), func() error {
		query := url.Values{"object": {room}, "to": {string(to.ID())}}
		body, err := to.Client().Objects(s.t.Context(), http.MethodPost, []string{s.function, "Room", "move"}, query, nil)
		if err != nil {
			return err
		}
		return body.Close()
	})
}

// countInBursts makes overlapping calls through each node in turn, and checks that they run in order and once.
func (s objectSession) countInBursts(room string, count int) (stop func()) {
	var stopped atomic.Bool
	var calling sync.WaitGroup
	calling.Go(func() {
		for i, unknown := 0, 0; !stopped.Load(); i++ {
			results := s.get(s.cluster.Members()[i%3], "/"+room+"/burst")
			for result := range strings.SplitSeq(results, ",") {
				switch n, _ := strconv.Atoi(result); {
				case n > count && n <= count+1+unknown:
					count, unknown = n, 0
				case result == "unknown": // A slow machine can outlast the time for running calls.
					s.t.Logf("the call after %d was interrupted", count)
					unknown++
				default:
					s.t.Errorf("the calls around %d got %s", count, results)
					return
				}
			}
		}
	})
	return func() {
		stopped.Store(true)
		calling.Wait()
	}
}

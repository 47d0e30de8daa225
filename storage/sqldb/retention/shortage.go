package retention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// Route is the pattern for Service.ServeHTTP.
	Route = "POST /state/trim/{function}"

	// stepTimeout keeps a group without a majority from holding up the others.
	stepTimeout       = 20 * time.Second
	applyPollInterval = 10 * time.Millisecond
)

// Service makes the replicas on one node give up space. All fields are required.
type Service struct {
	Groups  *group.Service
	View    func() *perigee.View
	Control func(perigee.NodeID) http.RoundTripper
	Peer    func(*http.Request) (perigee.NodeClaims, bool)
	Share   func() int64 // the bytes of history that stay, however short the disk is
	Logger  *slog.Logger
}

// replicas returns this node's current replicas.
func (s *Service) replicas() []*replica.Group { return s.replicasOf(group.Keys(s.View())) }

func (s *Service) replicasOf(keys []group.Key) (list []*replica.Group) {
	v := s.View()
	for _, key := range keys {
		if g := s.Groups.CellReplica(v, key); g != nil {
			list = append(list, g)
		}
	}
	return list
}

// Reclaim returns the space that holds neither data nor history. Sleeping groups have done so already.
func (s *Service) Reclaim(ctx context.Context) (err error) {
	for _, g := range s.replicas() {
		if !g.Status().Asleep && g.CanShrink() {
			step, cancel := context.WithTimeout(ctx, stepTimeout)
			err = errors.Join(err, g.Reclaim(step))
			cancel()
		}
	}
	return err
}

// Free deletes up to want bytes of history from this node's disk, but none unless it can free need bytes. History within
// the Share has not caused the shortage, so it stays. The histories that other nodes lead count towards the Share, because
// on disks that fill together, each primary has only a part of what fills them.
func (s *Service) Free(ctx context.Context, need, want int64) (err error) {
	hasRoom := s.roomCheck(ctx, want)
	var stores []store.History
	var owners []*replica.Group // the group of each store
	var onDisk int64            // the expendable history of all groups
	for _, g := range s.replicas() {
		if g.Status().Settings.Uses&store.Databases == 0 {
			continue
		}
		found, unused, errRead := s.expendableIn(g)
		err = errors.Join(err, errRead)
		onDisk += freedAt(found, 0)
		if len(found) == 0 || !g.CanShrink() || !s.mayTrimFor(g, s.Groups.Self().ID) || s.canHandOver(g.Status(), hasRoom) {
			continue
		}
		need, want = need-unused, want-unused // an earlier trim must not be repeated while its pages are being returned
		for _, h := range found {
			stores, owners = append(stores, h), append(owners, g)
		}
	}
	excess := min(freedAt(stores, 0), onDisk-s.Share())
	if need <= 0 || excess < need {
		return err
	}

	level := levelThatFrees(stores, min(want, excess))
	for i, h := range stores {
		if keep := max(level, h.Floor); keep < h.Bytes {
			if errTrim := s.shorten(ctx, owners[i], h.Name, keep); errTrim != nil {
				err = errors.Join(err, fmt.Errorf("shorten the history of %s: %w", describe(owners[i], h.Name), errTrim))
			}
		}
	}
	return err
}

// mayTrimFor reports whether a group gives up history for the disk of a node.
func (s *Service) mayTrimFor(g *replica.Group, node perigee.NodeID) bool {
	v, status := s.View(), g.Status()
	if status.Leader == "" || status.Settings.Uses&store.Databases == 0 || status.Settings.Restore.Pending {
		return false
	}
	if feature.TooNew(v.Desired.Functions[group.KeyOf(g).Function]) { // it may configure its history in ways unknown here
		return false
	}
	return node == status.Leader || isNeededVoter(v, status, node)
}

// isNeededVoter reports whether a node votes, and the other voters that can write are no majority.
func isNeededVoter(v *perigee.View, status replica.Status, node perigee.NodeID) bool {
	others := 0
	for _, m := range status.Members {
		p := v.Observed.Nodes[m.Node]
		canWrite := p != nil && p.State == perigee.NodeAlive && !p.Full
		if m.Voter && m.Node != node && canWrite {
			others++
		}
	}
	m := status.Member(node)
	return m != nil && m.Voter && others <= status.Voters()/2
}

// canHandOver reports whether this node is the primary, and the other voters with room are a majority. One of them takes
// over when this disk is full, which loses nothing.
func (s *Service) canHandOver(status replica.Status, hasRoom func(perigee.NodeID) bool) bool {
	others := slices.DeleteFunc(slices.Clone(status.Members), func(m replica.Member) bool {
		p := s.View().Observed.Nodes[m.Node]
		isReady := m.Voter && m.Current && p != nil && !p.Full && !p.Draining
		return m.Node == s.Groups.Self().ID || !isReady || !hasRoom(m.Node)
	})
	return status.IsLeader && len(others) > status.Voters()/2
}

// roomCheck returns a test for whether a node has as much room as this one would have after freeing want bytes. Disks of one
// size fill at the same moment, so it is not enough that the other one is not full yet. The test asks each node once.
func (s *Service) roomCheck(ctx context.Context, want int64) func(perigee.NodeID) bool {
	own, _ := s.Groups.RoomOn(ctx, s.Groups.Self().ID) // only asking another node can fail
	answers := map[perigee.NodeID]bool{}
	return func(id perigee.NodeID) bool {
		if _, asked := answers[id]; !asked {
			room, err := s.Groups.RoomOn(ctx, id)
			answers[id] = err == nil && room-own >= want
		}
		return answers[id]
	}
}

// expendableIn returns the stores of a group that can give up history, and if there are any, the unused bytes of its file.
func (s *Service) expendableIn(g *replica.Group) (stores []store.History, unused int64, err error) {
	summary, err := g.Summary()
	if err != nil {
		return nil, 0, err
	}

	for name, size := range historySizes(summary) {
		histories, err := s.expendableOf(g, name, size)
		if err != nil {
			return nil, 0, err
		}
		if free := freedAt(histories, 0); free > 0 {
			stores = append(stores, store.History{Name: name, Bytes: size, Floor: size - free})
		}
	}
	if len(stores) > 0 {
		unused, err = g.UnusedBytes()
	}
	return stores, unused, err
}

// expendableOf returns the databases of a store that can give up history. size is the store's history.
func (s *Service) expendableOf(g *replica.Group, name string, size int64) (list []store.History, err error) {
	// The store itself learns of new limits only when their rollout has ended.
	fn := s.View().Desired.Functions[group.KeyOf(g).Function]
	if size <= store.ProtectedHistoryBytes || (fn != nil && configuresHistory(&fn.Live.Manifest, name)) {
		return nil, nil
	}

	err = g.View(func(tx *store.Tx) error {
		list = tx.Histories(name, store.ProtectedHistoryBytes, store.ShortDisk)
		return nil
	})
	return list, err
}

func configuresHistory(m *perigee.Manifest, name string) bool {
	if namespace, isClass := store.ParseClassStore(name); isClass {
		age, size, _ := manifest.HistoryOf(m, namespace)
		return age != 0 || size != 0
	}
	d, _ := manifest.FindStored(m.SQL, name)
	return d.History != 0 || d.HistorySize != 0
}

// historySizes returns the bytes of history by store.
func historySizes(summary *replica.Summary) map[string]int64 {
	sizes := map[string]int64{}
	for _, d := range summary.Databases {
		sizes[d.Name] = d.HistoryBytes
	}
	for _, n := range summary.Namespaces {
		sizes[store.ClassStore(n.Name)] = n.HistoryBytes
	}
	return sizes
}

// shorten has the primary trim a store, and returns the space on this node.
func (s *Service) shorten(ctx context.Context, g *replica.Group, name string, keep int64) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	defer s.logDeletion(g, name, s.Groups.Self().ID)()

	request := s.askPrimary
	if g.Status().IsLeader {
		request = s.trimStore
	}
	if err := request(ctx, g, name, keep); err != nil {
		return err
	}
	return g.Reclaim(ctx)
}

func (s *Service) trimStore(ctx context.Context, g *replica.Group, name string, keep int64) error {
	summary, err := g.Summary()
	if err != nil {
		return err
	}
	size := historySizes(summary)[name]
	histories, err := s.expendableOf(g, name, size)
	if err != nil {
		return err
	}
	return trim(ctx, s.Groups, g, histories, size-keep, store.ShortDisk)
}

func (s *Service) askPrimary(ctx context.Context, g *replica.Group, name string, keep int64) error {
	target := fmt.Sprintf("/state/trim/%s?store=%s&keep=%d", g.Name(), url.QueryEscape(name), keep)
	body, err := group.RequestFromPeer(ctx, s.Control(g.Status().Leader), http.MethodPost, target, http.NoBody)
	if err != nil {
		return err
	}
	index, err := strconv.ParseUint(string(body), 10, 64)
	if err != nil {
		return err
	}

	for g.Status().Applied < index {
		if !backoff.Sleep(ctx, applyPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// ServeHTTP trims a store for a voter whose disk is short.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	keep, err := strconv.ParseInt(r.FormValue("keep"), 10, 64)
	if err != nil || keep < 0 {
		http.Error(w, "invalid parameter keep: expected a number of bytes", http.StatusBadRequest)
		return
	}

	peer, isNode := s.Peer(r)
	g := s.Groups.CellReplica(s.View(), group.KeyIn(r))
	leads := g != nil && g.Status().IsLeader
	if !isNode || !leads || !s.mayTrimFor(g, peer.ID) {
		http.Error(w, "only a primary shortens history, and only for a voter that it needs", http.StatusConflict)
		return
	}

	defer s.logDeletion(g, r.FormValue("store"), peer.ID)()
	if err := s.trimStore(r.Context(), g, r.FormValue("store"), keep); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprint(w, g.Status().Applied)
}

package blob

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A short disk deletes replaced objects early, which would end their downloads. The primary does not see the downloads that
// read other replicas, so it asks the nodes first.

const (
	downloadPollInterval = time.Second
	downloadPollTimeout  = 2 * time.Second
)

// objectVersion names the data that a download reads.
type objectVersion struct {
	Key   string `json:"key"`
	Token string `json:"token"`
}

// sweepShouldWait reports whether a replaced object of a store is being downloaded, and its space can be spared meanwhile.
func (s *Service) sweepShouldWait(ctx context.Context, g *replica.Group, name string) (wait bool) {
	var b *store.BlobStore
	err := g.View(func(tx *store.Tx) error {
		b = tx.BlobStore(name)
		return nil
	})
	fn := s.cfg.View().Desired.Functions[g.Name()]
	if err != nil || b == nil || fn == nil {
		return false
	}
	if b.Garbage > SizeLimit(s.storesOwnedBy(&fn.Live.Manifest)[name]) || s.cfg.Groups.NeedsSpaceAtOnce(b.Garbage) {
		return false
	}

	downloads := s.downloadsInCluster(ctx, storeID{g.Name(), name})
	err = g.View(func(tx *store.Tx) error {
		wait = slices.ContainsFunc(downloads, func(d objectVersion) bool {
			current := tx.Blob(b, d.Key)
			return current == nil || current.Token != d.Token
		})
		return nil
	})
	return err == nil && wait
}

// downloadsInCluster skips the nodes that do not answer.
func (s *Service) downloadsInCluster(ctx context.Context, id storeID) []objectVersion {
	ctx, cancel := context.WithTimeout(ctx, downloadPollTimeout)
	defer cancel()

	all := s.localDownloads(id)
	var mu sync.Mutex // guards all
	var asking sync.WaitGroup
	for node, peer := range s.cfg.View().Observed.Nodes {
		if node == s.cfg.Self.ID || peer.State != perigee.NodeAlive {
			continue
		}
		asking.Go(func() {
			var theirs []objectVersion
			body, err := s.cfg.Groups.AskPeer(ctx, node, "/blob-downloads/"+id.function+"/"+id.name)
			if err != nil || json.Unmarshal(body, &theirs) != nil {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			all = append(all, theirs...)
		})
	}
	asking.Wait()
	return all
}

func (s *Service) serveDownloads(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return group.RespondJSON(r, s.localDownloads(storeID{r.PathValue("function"), r.PathValue("name")}))
}

func (s *Service) localDownloads(id storeID) (versions []objectVersion) {
	for d, version := range s.downloads.Range {
		if d.(*download).storeID == id {
			versions = append(versions, version.(objectVersion))
		}
	}
	return versions
}

// trackDownload lists a download until it has fetched its last part, fails or is closed.
func (s *Service) trackDownload(d *download) {
	s.downloads.Store(d, objectVersion{d.object.Key, d.object.Version})
	context.AfterFunc(d.ctx, func() { s.downloads.Delete(d) })
}

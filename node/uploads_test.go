package node_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// packPhotoSite packs a page and 2 MiB of random bytes, which are the same in every site.
func packPhotoSite(t *testing.T, name, page string, regions ...string) function {
	photo := make([]byte, 2<<20)
	rand.NewChaCha8([32]byte{}).Read(photo)
	dir := t.TempDir()
	noError(t, errors.Join(
		os.Mkdir(filepath.Join(dir, "public"), 0o755),
		os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte("name = '"+name+"'\nwasm = 'a.wasm'\nfiles = 'public/'"), 0o644),
		os.WriteFile(filepath.Join(dir, "a.wasm"), wasmtest.Answer("hi"), 0o644),
		os.WriteFile(filepath.Join(dir, "public", "index.html"), []byte(page), 0o644),
		os.WriteFile(filepath.Join(dir, "public", "photo.jpg"), photo, 0o644),
	))

	m, err := bundle.LoadManifest(dir)
	noError(t, err)
	archive, err := bundle.Pack(dir, m)
	noError(t, err)
	m.Placement.Pin = regions
	if of, environment, ok := strings.Cut(name, "-"); ok {
		m.Environment = perigee.Environment{Of: of, Name: environment}
	}
	return function{m, archive}
}

// uplink counts the bytes of a user's requests, and can change the requests.
type uplink struct {
	adminCaller
	tamper func(*http.Request)
	sent   atomic.Int64
}

// newUplink logs in, and waits until all nodes know the key. A replica itself waits only briefly for an unknown one.
func newUplink(t *testing.T, f *devcluster.Cluster, scope record.Scope) *uplink {
	u := &uplink{adminCaller: loginWith(t, f, scope)}
	noError(t, f.WaitInSync(t.Context()))
	return u
}

func (u *uplink) Write(b []byte) (int, error) {
	u.sent.Add(int64(len(b)))
	return len(b), nil
}

func (u *uplink) RoundTrip(r *http.Request) (*http.Response, error) {
	if u.tamper != nil {
		u.tamper(r)
	}
	if r.Body != nil {
		r.Body = io.NopCloser(io.TeeReader(r.Body, u))
	}
	return u.transport.RoundTrip(r)
}

// wantShare deploys a function, and checks the bytes sent relative to the bundle's size.
func (u *uplink) wantShare(t *testing.T, fn function, upload io.ReaderAt, least, most float64) admin.Deployed {
	t.Helper()
	d, err := u.deploy(t, fn, admin.DeployOptions{Archive: upload}, fn.Open())
	if share := float64(u.sent.Swap(0)) / float64(fn.Size); err != nil || share < least || share > most {
		t.Fatalf("the deploy of %s sent %.3f of the bundle, want %v to %v: %v", fn.Name, share, least, most, err)
	}
	return d
}

func (u *uplink) deploy(t *testing.T, fn function, opt admin.DeployOptions, whole io.Reader) (admin.Deployed, error) {
	p := *u.UserClient
	p.Client, opt.Rollout = admin.NewClient(u, "uplink"), placement.RolloutAll
	return p.DeployWith(t.Context(), opt, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), whole, nil)
}

func TestRedeploySendsOnlyTheDifference(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	u := newUplink(t, f, record.Scope{Functions: []string{"shop*"}})

	site := packPhotoSite(t, "shop", "first", "fra", "wdc")
	warm(t, f, "shop", u.wantShare(t, site, site, 0.99, 1.02).Revision)

	// Without this directory, the second replica cannot download slices.
	noError(t, os.RemoveAll(f.Member("wdc-1").Dir.Path("bundles")+"/partial"))

	site = packPhotoSite(t, "shop", strings.Repeat("second", 100), "fra", "wdc")
	warm(t, f, "shop", u.wantShare(t, site, site, 0, 0.02).Revision)

	site = packPhotoSite(t, "shop-staging", "third", "wdc")
	u.wantShare(t, site, site, 0, 0.02)
}

func TestEnvironmentStartsFromBundleOnAnotherNode(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc", "lon", "syd")
	production := packPhotoSite(t, "shop", "first")
	production.Placement.Max = 2
	deploy(t, f, production)
	s, _, err := f.Operator().Function(t.Context(), "shop")
	noError(t, err)

	u := newUplink(t, f, record.Scope{})
	for _, m := range f.Members() {
		if !slices.Contains(s.Plan.Replicas, m.ID()) {
			staging := packPhotoSite(t, "shop-staging", "second", string(m.Region()))
			u.wantShare(t, staging, staging, 0, 0.02)
			return
		}
	}
	t.Fatal("every node has the bundle of production")
}

func TestInterruptedUploadResumes(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	u := newUplink(t, f, record.Scope{})
	uploads := func(id perigee.NodeID) (total int64) {
		paths, _ := filepath.Glob(f.Member(id).Dir.Path("bundles") + "/tmp/upload.*")
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil {
				total += info.Size()
			}
		}
		return total
	}

	// The connection breaks after 1.6 MB, of which the replica has stored at least 1.4 MB.
	interruptOnce := func(r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/v1/uploads/") {
			return
		}
		body, broken := io.Pipe()
		u.tamper, r.Body = nil, io.NopCloser(io.MultiReader(io.LimitReader(r.Body, 1_600_000), body))
		go func() {
			for uploads("wdc-1") < 1_400_000 && r.Context().Err() == nil {
				time.Sleep(10 * time.Millisecond)
			}
			broken.CloseWithError(iotest.ErrTimeout)
		}()
	}

	site := packPhotoSite(t, "shop", "first", "wdc")
	u.tamper = interruptOnce
	u.wantShare(t, site, site, 0.99, 1.15)
	eventually(t, time.Minute, "the deploy ends its upload", func() error {
		if uploads("wdc-1") > 0 {
			return errors.New("it is still stored")
		}
		return nil
	})

	site = packPhotoSite(t, "blog", "second", "wdc")
	u.tamper = interruptOnce
	_, err := u.deploy(t, site, admin.DeployOptions{Archive: site, RetryTime: -1}, site.Open())
	wantError(t, "deploy without retries", err, "continues where this one stopped")
	if n := uploads("fra-1"); n > 0 {
		t.Errorf("a node that the rules exclude stores %d bytes", n)
	}

	site = packPhotoSite(t, "blog", "another build", "wdc")
	u.wantShare(t, site, site, 0.99, 1.15) // together with the failed deploy
}

func TestDeployFallsBackToTheWholeBundle(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	u := newUplink(t, f, record.Scope{})
	for _, region := range []string{"fra", "wdc"} {
		site := packPhotoSite(t, region, region, region)
		u.wantShare(t, site, bytes.NewReader(make([]byte, site.Size)), 1, 1.02) // the result has the wrong digest
	}

	u.tamper = func(r *http.Request) { r.URL.Path = strings.Replace(r.URL.Path, "uploads", "unknown", 1) } // an earlier release
	site := packPhotoSite(t, "fra", "second", "fra")
	u.wantShare(t, site, site, 1, 1.02)
}

func TestUploadCannotUseBundleOutsideTheKeysScope(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	shop, staging := packPhotoSite(t, "shop", "secret", "fra"), packPhotoSite(t, "shop-staging", "secret", "fra")
	staging.Compatibility = manifest.CurrentCompatibility // the test signs its record itself
	deploy(t, f, shop)
	u := newUplink(t, f, record.Scope{Functions: []string{"shop-*"}})

	recordsOf := func(p *admin.UserClient) []byte {
		revision := signAs(t, p, nil, &record.Revision{Manifest: *staging.Manifest, Bundle: staging.Digest, Size: perigee.Bytes(staging.Size)})
		return framed(t, revision, signAs(t, p, nil, &record.Pointer{Function: staging.Name, Revision: record.ID(revision)}))
	}
	own := recordsOf(u.UserClient)
	for _, tt := range []struct {
		target, want string
		records      []byte
	}{
		{"/v1/uploads", `{"node":"fra-1"}`, own},
		{"/v1/uploads", "only the key that signed", recordsOf(f.Operator())},
		{"/v1/uploads/fra-1?offset=0&base=" + shop.Digest.String(), "is not available to key", own},
		{"/v1/uploads/wdc-1?offset=0", "may not hold", own},
		{"/v1/deploy?uploaded=fra-1", admin.CodeUploadUnusable, own},
	} {
		if _, got := u.send(t, "POST "+tt.target, "", tt.records); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %.300s, want %s", tt.target, got, tt.want)
		}
	}

	_, err := u.deploy(t, staging, admin.DeployOptions{Archive: bytes.NewReader(make([]byte, staging.Size))}, http.NoBody)
	wantError(t, "upload other bytes under a stored bundle's digest", err, "has not uploaded bundle")
	u.wantShare(t, staging, staging, 0.99, 1.02)
}

package node

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// imageCluster is a cluster whose first node, in fra, runs no containers and receives all deploys.
type imageCluster struct {
	*single
	nodes []*Node
	base  string // the value of container.image
}

func newImageCluster(t *testing.T, base string) *imageCluster {
	s := newSingle(t)
	s.run()
	return &imageCluster{single: s, nodes: []*Node{s.Node}, base: base}
}

// addNode joins a node that uses the sandbox service at a socket.
func (c *imageCluster) addNode(region perigee.Region, socket string) *Node {
	c.t.Helper()
	joining := joiner(c.t, c.token(admin.TokenSpec{Kind: record.TokenNode, Region: region}))
	_, err := join.Join(c.t.Context(), joining)
	c.must(err)
	cfg := singleConfig(c.t, joining.Dir)
	cfg.Socket, cfg.Containers.Socket, cfg.CanaryTime, cfg.UnloadDelay = joining.Socket, socket, 50*time.Millisecond, 200*time.Millisecond
	n, err := New(cfg)
	c.must(err)
	runNode(c.t, n)
	c.nodes = append(c.nodes, n)
	c.settle()
	return n
}

// settle waits until all nodes have the same records and know each other's revisions.
func (c *imageCluster) settle() {
	c.t.Helper()
	for _, a := range c.nodes {
		for _, b := range c.nodes {
			member.Wait(c.t, time.Minute, "the nodes agree", func() bool {
				seen, own := a.View().Observed.Nodes[b.ID()], b.View().Observed.Nodes[b.ID()]
				return seen != nil && seen.Version != "" && seen.State == perigee.NodeAlive && maps.Equal(seen.Revisions, own.Revisions) &&
					a.View().Desired.Digest == b.View().Desired.Digest
			})
		}
	}
}

func (c *imageCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// packImage appends a folder whose index.html has a text.
func (c *imageCluster) packImage(name, text, rule string) member.PackedFunction {
	c.t.Helper()
	dir := c.t.TempDir()
	c.must(os.WriteFile(filepath.Join(dir, "index.html"), []byte(text), 0o644))
	m, archive := imagetest.PackIn(c.t, dir, fmt.Sprintf("name = %q\nlimits.memory = '64MiB'\ncontainer = { image = %q, add = '.' }\nplacement.%s", name, c.base, rule))
	return member.PackedFunction{Manifest: m, Archive: archive}
}

type layerOpener = func(perigee.Digest) (io.ReadSeekCloser, error)

// send deploys a function, and also returns the report of its upload.
func (c *imageCluster) send(by *admin.UserClient, p member.PackedFunction, open layerOpener) (uploaded admin.DeployEvent, err error) {
	opt := admin.DeployOptions{Layer: open, Rollout: placement.RolloutAll}
	_, err = by.DeployWith(c.t.Context(), opt, p.Manifest, p.Archive.Digest, perigee.Bytes(p.Archive.Size), p.Archive.Open(), func(e admin.DeployEvent) {
		if e.Step == admin.StepUploaded {
			uploaded = e
		}
	})
	return uploaded, err
}

func (c *imageCluster) wantUpload(p member.PackedFunction, want string) {
	c.t.Helper()
	uploaded, err := c.send(c.person(), p, p.Archive.OpenLayer)
	if err != nil || uploaded.Detail != want {
		c.t.Fatalf("the deploy of %s sent %q, want %q: %v", p.Manifest.Name, uploaded.Detail, want, err)
	}
	c.settle()
}

func (c *imageCluster) wantAnswer(name, want string) {
	c.t.Helper()
	poll.NoError(c.t, time.Minute, name+" answers "+want, func() error {
		resp, err := c.Client().Invoke(c.t.Context(), name, httptest.NewRequest("GET", "/", nil))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if got, _ := io.ReadAll(resp.Body); string(got) != want {
			return fmt.Errorf("%s: %s", resp.Status, got)
		}
		return nil
	})
	c.settle()
}

// layerBytes counts complete, partial and quarantined layers.
func layerBytes(n *Node) (total int64) {
	_ = filepath.Walk(n.cfg.Dir.Path("bundles")+"/layers", func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			total += info.Size()
		}
		return nil
	})
	return total
}

// brokenLayer fails when its upload is half done, once the node has stored some of it.
type brokenLayer struct {
	io.ReadSeekCloser
	uploading bool // the first pass, before Seek, only hashes the layer
	left      int
	before    func()
}

func (b *brokenLayer) Seek(offset int64, whence int) (int64, error) {
	b.uploading = true
	return b.ReadSeekCloser.Seek(offset, whence)
}

func (b *brokenLayer) Read(p []byte) (int, error) {
	if b.uploading {
		b.left -= len(p)
	}
	if b.left < 0 {
		b.before()
		return 0, errors.New("the link broke")
	}
	return b.ReadSeekCloser.Read(p)
}

// The nodes have no sandbox service, so each deploy ends after its upload.
func TestLayerUploadsResumeAndReachOnlyTheirOwners(t *testing.T) {
	t.Parallel()
	noise := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(noise)
	c := newImageCluster(t, imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": string(noise)}, "/server")))
	shop := c.packImage("shop", "one", "residency = ['wdc']")
	base := shop.Manifest.Layers()[0]
	wdc := c.addNode("wdc", filepath.Join(t.TempDir(), "none"))

	_, err := c.send(c.person(), c.packImage("shop", "one", "pin = ['fra']"), shop.Archive.OpenLayer)
	member.WantErr(t, "a node without containers", err, "does not run containers", "perigee sandbox")
	plain := c.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy})
	_, err = c.send(plain, shop, shop.Archive.OpenLayer)
	member.WantErr(t, "a key without the permission", err, "--containers")
	huge := c.packImage("huge", "one", "pin = ['wdc']")
	huge.Manifest.Container.Images[0].Layers[0].Unpacked = 8 * perigee.GiB
	wdc.disk.Through(func(fsys vfs.FS) vfs.FS { return gibibyteDisk{fsys} })
	_, err = c.send(c.person(), huge, huge.Archive.OpenLayer)
	member.WantErr(t, "a small disk", err, "not enough disk space", "stored and unpacked")
	wdc.disk.Look()
	if layerBytes(wdc) != 0 || wdc.disk.Full() != nil {
		t.Fatalf("refused deploys left %d bytes, and the disk says %v", layerBytes(wdc), wdc.disk.Full())
	}

	opened := 0
	uploaded, err := c.send(c.person(), shop, func(d perigee.Digest) (io.ReadSeekCloser, error) {
		f, err := shop.Archive.OpenLayer(d)
		if opened++; opened > 1 {
			return f, err
		}
		return &brokenLayer{ReadSeekCloser: f, left: len(noise) / 2, before: func() {
			for layerBytes(wdc) == 0 && t.Context().Err() == nil {
				time.Sleep(10 * time.Millisecond)
			}
		}}, err
	})
	if uploaded.Sent == 0 || uploaded.Sent >= base.Size || len(wdc.bundleStore.MissingLayers(shop.Manifest)) > 0 {
		t.Fatalf("the second attempt sent %d of %d bytes: %v", uploaded.Sent, base.Size, err)
	}
	member.Wait(t, time.Minute, "the failed deploy's bundle is collected", func() bool { return !wdc.bundleStore.Has(shop.Archive.Digest) })
	if len(wdc.bundleStore.MissingLayers(shop.Manifest)) > 0 {
		t.Error("the next attempt would have to upload the layers again")
	}

	// Another team copies the list of layers, which every key can read.
	team := c.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy, Scope: record.Scope{Functions: []string{"other"}, Containers: true}})
	other := c.packImage("other", "two", "max = 2")
	other.Manifest.Container.Images = shop.Manifest.Container.Images
	c.settle()
	_, err = c.send(team, other, nil)
	member.WantErr(t, "a copied digest", err, bundle.ErrLayerProof.Error())

	shopRevision, otherRevision := c.declare(shop), c.declare(other)
	c.settle()
	_, _, err = plain.SetSecret(t.Context(), "shop", "NODE_OPTIONS", []byte("x"), &perigee.Policy{})
	member.WantErr(t, "a secret from a key without the permission", err, "--containers")
	_, err = plain.Remove(t.Context(), "shop")
	member.WantErr(t, "a removal by that key", err, "--containers")
	for path, want := range map[string]string{
		fmt.Sprintf("shop/%s/layers/%s/slices/0", shopRevision.ID, base.Digest):   "may not hold",
		fmt.Sprintf("other/%s/layers/%s/slices/0", otherRevision.ID, base.Digest): bundle.ErrLayerProof.Error(),
		"engines/" + base.Digest.String():                                         "not in the bundle store",
	} {
		peer := http.Client{Transport: c.meshLink.Control(wdc.ID())}
		resp, err := peer.Get("http://perigee/bundles/" + path)
		c.must(err)
		member.WantErr(t, path, errors.New(peercall.ErrorText(resp.Body)), want)
		resp.Body.Close()
	}
	signed, err := plain.SignCommand(t.Context(), command.Request{Node: wdc.ID(), ID: "job", Function: "other", Revision: otherRevision.ID, Args: []string{"sh"}, Timeout: time.Minute})
	c.must(err)
	_, err = plain.CallCommand(t.Context(), "other", command.Call{Signed: signed, Cursor: command.Cursor{Start: true}})
	member.WantErr(t, "a command without the permission", err, "--containers")
	if n := layerBytes(c.Node); n != 0 {
		t.Errorf("the node that received the deploys has %d bytes of layers", n)
	}
}

type gibibyteDisk struct{ vfs.FS }

func (gibibyteDisk) Free(string) (int64, error) { return 1 << 30, nil }

func TestLayersFollowAFunctionThroughItsLife(t *testing.T) {
	need.Long(t)
	t.Parallel()
	socket := sandboxtest.Start(t)
	c := newImageCluster(t, imagetest.Push(t, imagetest.Program(t, "./testdata/fileserver")))
	wdc, ams, syd := c.addNode("wdc", socket), c.addNode("ams", socket), c.addNode("syd", socket)
	ctx, operator, now := t.Context(), c.person(), admin.DeployOptions{Rollout: placement.RolloutAll}

	first := c.packImage("shop", "one", "forbid = ['syd']")
	c.wantUpload(first, "2 of 2 layers")
	c.wantAnswer("shop", "one")
	c.wantUpload(c.packImage("shop", "two", "forbid = ['syd']"), "1 of 2 layers")
	c.wantAnswer("shop", "two")
	_, err := operator.Rollback(ctx, "shop", now)
	c.must(err)
	c.wantAnswer("shop", "one")
	if n := layerBytes(syd) + layerBytes(c.Node); n != 0 {
		t.Errorf("the other nodes have %d bytes of layers", n)
	}

	t.Log("a replica gets a lost layer from its peer")
	base := first.Manifest.Layers()[0].Digest
	member.Wait(t, time.Minute, "the peer has the layer", func() bool { return wdc.bundleStore.Layers.Has(base) })
	for _, n := range []*Node{ams, wdc} { // afterwards, neither still keeps the layers for a deploy that it takes for pending
		c.must(n.bundleStore.Layers.Delete(base))
		member.Wait(t, time.Minute, "the layer is back", func() bool { return n.bundleStore.Layers.Has(base) })
	}

	t.Log("the layers move with the hard rules")
	_, err = operator.SetPlacement(ctx, "shop", &perigee.Policy{Pin: []string{"syd"}}, "")
	c.must(err)
	member.Wait(t, time.Minute, "the layers are deleted", func() bool { return layerBytes(wdc)+layerBytes(ams) == 0 })
	c.wantAnswer("shop", "one")

	t.Log("a copy of the function on another node gets the base from the cluster")
	_, err = operator.SetPlacement(ctx, "shop", &perigee.Policy{Prefer: []string{"fra", "syd"}, Max: 1}, "")
	c.must(err)
	c.settle()
	c.wantUpload(c.packImage("shop-staging", "three", "pin = ['ams']"), "1 of 2 layers")
	c.wantAnswer("shop-staging", "three")

	t.Log("the image outlasts a revision that moves the function to a node without containers")
	image := c.View().Desired.Functions["shop"].Live.ID
	c.deploy(c.pack("shop", guest("module"), perigee.Policy{Prefer: []string{"fra", "syd"}, Max: 1}))
	c.wantAnswer("shop", "module")
	member.Wait(t, time.Minute, "the container is unloaded", func() bool { return c.View().Observed.Nodes[syd.ID()].Revisions[image] != perigee.Warm })
	_, err = operator.Promote(ctx, "shop", image, now)
	c.must(err)
	c.wantAnswer("shop", "one")
}

func TestBackupCarriesLayersToTheNodesThatMayRunThem(t *testing.T) {
	need.Long(t)
	t.Parallel()
	socket := sandboxtest.Start(t)
	c := newImageCluster(t, imagetest.Layout(t, imagetest.Program(t, "./testdata/fileserver")))
	wdc := c.addNode("wdc", socket)
	pinned := c.packImage("pinned", "two", "pin = ['wdc']")
	c.wantUpload(c.packImage("free", "one", "max = 1"), "2 of 2 layers")
	c.wantUpload(pinned, "1 of 2 layers")
	var content bytes.Buffer
	c.must(wdc.adminAPI.Backups.Write(t.Context(), &content, adminapi.BackupOptions{}))
	path, dir := filepath.Join(t.TempDir(), "backup"), join.Dir(t.TempDir())
	c.must(os.WriteFile(path, content.Bytes(), 0o600))

	restored, err := join.Restore(t.Context(), join.RestoreConfig{FoundConfig: join.FoundConfig{Dir: dir, Region: "fra"}, Operator: c.operator, Backup: bytes.NewReader(content.Bytes())})
	if err != nil || !slices.Equal(restored.Missing, []string{"pinned"}) {
		t.Fatalf("restored %+v: %v", restored, err)
	}
	file, err := restore.Open(path)
	c.must(err)
	c.must(restore.SavePendingBackups(dir, []*restore.Source{file}))
	again := &imageCluster{single: &single{t: t, dir: dir, operator: c.operator}}
	again.open()
	again.run()
	if again.bundleStore.Layers.Has(pinned.Manifest.Layers()[1].Digest) {
		t.Error("the first node has a layer that it may not hold")
	}
	again.addNode("wdc", sandboxtest.Start(t))
	again.wantAnswer("free", "one")
	again.wantAnswer("pinned", "two")
}

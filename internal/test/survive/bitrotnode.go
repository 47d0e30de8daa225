package survive

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// NodeBitRotResult is the result of FlipBitsOnNode.
type NodeBitRotResult struct {
	BitRotResult
	Files       int
	Unavailable int // flips that made the function unavailable; a single node has no second copy of a bundle
}

// bitRotTest repeatedly copies and corrupts a real node's directory.
type bitRotTest struct {
	NodeBitRotResult
	program      string
	tempDir      string // contains the original in "good" and the corrupted copy in "bad"
	log          io.Writer
	httpsAddr    string
	roots        *x509.CertPool
	wantBody     string
	liveRevision perigee.RevisionID
	usage        map[usage.Key]usage.Counts
}

// FlipBitsOnNode populates a real node in tmp, stops it, and flips one bit at a time in its files. It uses up to
// perFile evenly spaced offsets per file, at multiples of 64 bytes. After each flip, it starts the node, checks
// the reported functions, regions and usage, and sends an HTTPS request.
func FlipBitsOnNode(ctx context.Context, program, tmp string, perFile int, log io.Writer) (NodeBitRotResult, error) {
	r := &bitRotTest{
		program:  program,
		tempDir:  tmp,
		log:      log,
		wantBody: "as it was written",
		usage:    map[usage.Key]usage.Counts{},
	}
	if err := r.initCluster(ctx); err != nil {
		return r.NodeBitRotResult, err
	}
	data := filepath.Join(r.tempDir, "good", "data")
	err := filepath.WalkDir(data, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		info, err := d.Info()
		if err != nil || info.Size() == 0 {
			return err
		}
		r.Files++
		rel, err := filepath.Rel(data, name)
		if err != nil {
			return err
		}
		places := (info.Size() + 63) / 64
		tries := min(places, int64(perFile))
		for i := range tries {
			at := 64 * (i * places / tries)
			if err := r.flipAndCheck(ctx, rel, at, uint(at/64%8)); err != nil {
				return fmt.Errorf("%s, byte %d: %w", rel, at, err)
			}
		}
		return nil
	})
	return r.NodeBitRotResult, err
}

// initCluster creates the node, populates it and stops it.
func (r *bitRotTest) initCluster(ctx context.Context) error {
	mesh, err := freeport.Addr("127.0.0.1")
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	r.httpsAddr = l.Addr().String()
	l.Close()
	good := filepath.Join(r.tempDir, "good")
	if err := os.Mkdir(good, 0o700); err != nil {
		return err
	}
	if err := r.node(good).Init(ctx, "fra", launch.Listeners{Mesh: mesh, HTTPS: r.httpsAddr}.Flags()...); err != nil {
		return fmt.Errorf("initialize the cluster: %w", err)
	}
	stop, err := r.startNode(ctx, good)
	if err != nil {
		return err
	}
	if err := r.populate(ctx, good); err != nil {
		stop()
		return err
	}
	if err := stop(); err != nil {
		return err
	}
	// Restart once to create the files that appear only after a second start.
	if stop, err = r.startNode(ctx, good); err != nil {
		return err
	}
	if _, err := r.sendRequest(ctx); err != nil {
		return errors.Join(err, stop())
	}
	if err := r.saveUsage(ctx, good); err != nil {
		return errors.Join(err, stop())
	}
	return stop()
}

func (r *bitRotTest) client(dir string) *admin.Client {
	return admin.NewSocketClient(admin.SocketPath(join.Dir(filepath.Join(dir, "data")).Socket()))
}

// startNode starts a node and waits until it responds. stop shuts it down gracefully.
func (r *bitRotTest) startNode(ctx context.Context, dir string) (stop func() error, err error) {
	p, err := launch.Start(r.node(dir).Server(ctx))
	if err != nil {
		return nil, err
	}
	if err := p.Await(ctx, startTimeout, responds(r.client(dir))); err != nil {
		p.Kill()
		return nil, err
	}
	return func() error { return p.Stop(startTimeout) }, nil
}

func (r *bitRotTest) node(dir string) launch.Node {
	return launch.Node{
		Program: r.program,
		Dir:     dir,
		Log:     r.log,
		Env:     []string{"PERIGEE_HOME=" + filepath.Join(r.tempDir, "home")},
	}
}

// populate deploys and invokes a function.
func (r *bitRotTest) populate(ctx context.Context, dir string) error {
	genesis, err := os.ReadFile(filepath.Join(dir, "data", "genesis.rec"))
	if err != nil {
		return err
	}
	key, err := identity.LoadKey(filepath.Join(dir, "operator.key"))
	if err != nil {
		return err
	}
	p, err := admin.NewUserClient(r.client(dir), key, genesis)
	if err != nil {
		return err
	}
	r.roots = x509.NewCertPool()
	rec, err := record.Decode(genesis)
	if err != nil {
		return err
	}
	opened, err := rec.Open()
	if err != nil {
		return err
	}
	root, err := x509.ParseCertificate(opened.(*record.Genesis).WebRoot)
	if err != nil {
		return err
	}
	r.roots.AddCert(root)
	src := filepath.Join(r.tempDir, "src")
	manifest := []byte("name = \"f\"\nwasm = \"a.wasm\"\n[[route]]\nhost = \"f.example.com\"\n")
	if err := errors.Join(os.Mkdir(src, 0o700), os.WriteFile(filepath.Join(src, "perigee.toml"), manifest, 0o600), os.WriteFile(filepath.Join(src, "a.wasm"), wasmtest.Answer(r.wantBody), 0o600)); err != nil {
		return err
	}
	m, err := bundle.LoadManifest(src)
	if err != nil {
		return err
	}
	a, err := bundle.Pack(src, m)
	if err != nil {
		return err
	}
	body := a.Open()
	defer body.Close()
	d, err := p.DeployWith(ctx, admin.DeployOptions{}, m, a.Digest, perigee.Bytes(a.Size), body, nil)
	if err != nil {
		return err
	}
	r.liveRevision = d.Revision
	if _, err := p.AddRegion(ctx, perigee.RegionInfo{Code: "xxa", Point: perigee.Point{Lat: 12}}); err != nil {
		return err
	}
	deadline := time.Now().Add(startTimeout)
	for { // wait for the rollout to finish
		fn, _, err := p.Function(ctx, "f")
		if err == nil && fn.Ready() && fn.Rollout == nil {
			break
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the rollout did not finish: %+v, %w", fn, err)
		}
		time.Sleep(20 * time.Millisecond)
	}
	_, err = r.sendRequest(ctx)
	return err
}

// sendRequest invokes the function over HTTPS, retrying for a few seconds, and returns the response body.
func (r *bitRotTest) sendRequest(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{RootCAs: r.roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, r.httpsAddr)
		},
	}}
	for {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://f.example.com/", nil)
		if err != nil {
			return "", err
		}
		resp, err := client.Do(req)
		if err == nil {
			var b []byte
			b, err = io.ReadAll(resp.Body)
			resp.Body.Close()
			if err == nil && resp.StatusCode == http.StatusOK {
				return string(b), nil
			}
			err = errors.Join(err, fmt.Errorf("unexpected response: status %d, body %.200q", resp.StatusCode, b))
		}
		select {
		case <-ctx.Done():
			return "", err
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// saveUsage saves the current usage counters for later comparison.
func (r *bitRotTest) saveUsage(ctx context.Context, dir string) error {
	u, err := r.client(dir).Usage(ctx, "")
	for _, row := range u.Rows {
		r.usage[row.Key] = row.Counts
	}
	return err
}

// flipAndCheck flips one bit in a copy of the directory, starts a node on it and checks the node.
func (r *bitRotTest) flipAndCheck(ctx context.Context, rel string, at int64, bit uint) error {
	good, bad := filepath.Join(r.tempDir, "good"), filepath.Join(r.tempDir, "bad")
	var untrue *tls.CertificateVerificationError
	if err := errors.Join(os.RemoveAll(bad), copyTree(good, bad)); err != nil {
		return err
	}
	if err := flipBit(filepath.Join(bad, "data", rel), at, bit); err != nil {
		return err
	}
	r.Flips++
	note := func(count *int, format string, args ...any) {
		*count++
		if len(r.Failures) < 40 {
			r.Failures = append(r.Failures, fmt.Sprintf("%s, byte %d: ", rel, at)+fmt.Sprintf(format, args...))
		}
	}
	stop, err := r.startNode(ctx, bad)
	if err != nil {
		note(&r.Crashes, "%v", err)
		return ctx.Err()
	}
	if wrong := r.findCorruption(ctx, bad); wrong != "" {
		note(&r.CorruptServed, "%s", wrong)
	}
	switch got, err := r.sendRequest(ctx); {
	case errors.As(err, &untrue):
		note(&r.CorruptServed, "%v", err)
	case err != nil:
		note(&r.Unavailable, "%v", err)
	case got != r.wantBody:
		note(&r.CorruptServed, "unexpected response %q", got)
	}
	if err := stop(); err != nil {
		note(&r.Crashes, "%v", err)
	}
	return ctx.Err()
}

// findCorruption describes incorrect data that the node reports, or returns "" if there is none.
func (r *bitRotTest) findCorruption(ctx context.Context, dir string) string {
	c := r.client(dir)
	functions, err := c.Functions(ctx)
	if err != nil {
		return err.Error()
	}
	for _, f := range functions {
		if f.Name != "f" || f.Live.ID != r.liveRevision {
			return fmt.Sprintf("unexpected function %s at revision %s", f.Name, f.Live.ID)
		}
	}
	regions, err := c.Regions(ctx)
	if err != nil {
		return err.Error()
	}
	if i := slices.IndexFunc(regions, func(i perigee.RegionInfo) bool { return i.Code == "xxa" }); i >= 0 && regions[i].Point.Lat != 12 {
		return fmt.Sprintf("region xxa has wrong coordinates %v", regions[i].Point)
	}
	u, err := c.Usage(ctx, "")
	if err != nil {
		return err.Error()
	}
	for _, row := range u.Rows {
		if row.Counts != r.usage[row.Key] {
			return fmt.Sprintf("usage of %+v is %+v, was %+v", row.Key, row.Counts, r.usage[row.Key])
		}
	}
	return ""
}

func flipBit(name string, at int64, bit uint) error {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	b[0] ^= 1 << bit
	if err == nil {
		_, err = f.WriteAt(b[:], at)
	}
	return errors.Join(err, f.Close())
}

// copyTree copies regular files and directories.
func copyTree(from, to string) error {
	return filepath.WalkDir(from, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := to + strings.TrimPrefix(name, from)
		info, err := d.Info()
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return os.Mkdir(target, info.Mode().Perm())
		case !d.Type().IsRegular():
			return nil
		}
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		return os.WriteFile(target, b, info.Mode().Perm())
	})
}

//go:build linux

package paths

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// StateFunction is the name of a StateCluster's function, whose bucket is kv.
const StateFunction = "keeper"

// StateCluster has one node in each of several regions, with the latencies between those regions.
type StateCluster struct {
	*cluster.Cluster
	In       map[perigee.Region]*cluster.Member
	gateways map[perigee.Region]*http.Client
}

// StartState starts the nodes and deploys StateFunction, whose primary is in the first region. The caller must close the
// cluster.
func StartState(ctx context.Context, binary, manifest string, regions ...perigee.Region) (*StateCluster, error) {
	l, err := lab.New(lab.Config{Binary: binary, Bandwidth: bandwidth})
	if err != nil {
		return nil, err
	}
	c := &StateCluster{In: map[perigee.Region]*cluster.Member{}, gateways: map[perigee.Region]*http.Client{}}
	if err := c.start(ctx, l, manifest, regions); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return c, nil
}

func (c *StateCluster) start(ctx context.Context, l *lab.Lab, manifest string, regions []perigee.Region) (err error) {
	if c.Cluster, err = cluster.Create(ctx, l, perigee.NodeID(regions[0]+"-1"), regions[0]); err != nil {
		return err
	}
	if err := c.Deploy(ctx, manifest); err != nil { // the only node becomes the primary
		return err
	}
	for _, region := range regions[1:] {
		if _, err := c.Join(ctx, perigee.NodeID(region+"-1"), region, lab.NodeConfig{}); err != nil {
			return err
		}
	}
	for _, m := range c.Members() {
		c.In[m.Region], c.gateways[m.Region] = m, m.Gateway()
	}
	if err := cluster.WaitInSync(ctx, time.Minute, c.Members()...); err != nil {
		return err
	}
	return cluster.Until(ctx, time.Minute, "three replicas of the state", func() error {
		r, err := c.In[regions[0]].Client.StateReplication(ctx, StateFunction)
		if err == nil && (r.Changing || len(r.Replicas) != 3) {
			err = fmt.Errorf("it is %v", r)
		}
		return err
	})
}

// Deploy deploys StateFunction with a manifest, to which it adds the bucket.
func (c *StateCluster) Deploy(ctx context.Context, manifest string) error {
	first := c.Members()[0]
	f, err := cluster.NewFunction(filepath.Join(first.Dir, "functions", StateFunction), StateFunction, wasmtest.Relay(), manifest+"\n[state.kv]", nil)
	if err != nil {
		return err
	}
	operator, err := c.Operator(ctx, first)
	if err != nil {
		return err
	}
	d, err := f.Deploy(ctx, operator)
	if err != nil {
		return err
	}
	return cluster.WaitWarm(ctx, time.Minute, StateFunction, d.Revision, c.Members()...)
}

// BucketResponse is the result of a successful bucket request.
type BucketResponse struct {
	Body  string
	RanIn perigee.Region // where the function ran
	Local bool           // a copy on that node served the read
}

// Bucket has the function send a request to its bucket, for a client of the gateway in a region. body has at most 255
// bytes. After an error, a write may or may not have been applied.
func (c *StateCluster) Bucket(ctx context.Context, from perigee.Region, method, path, body string) (out BucketResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	description := fmt.Appendf([]byte{byte(len(body))}, "%s%s http://kv.state.internal/%s\n", body, method, path)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+StateFunction+".lab/", bytes.NewReader(description))
	if err != nil {
		return out, err
	}
	resp, err := c.gateways[from].Do(r)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	text, complete := strings.CutSuffix(string(data), "\x00")
	head, value, _ := strings.Cut(text, "\n\n")
	if err == nil && (resp.StatusCode != http.StatusOK || !complete || !strings.HasPrefix(head, "2")) {
		err = fmt.Errorf("%s %s from %s: %s: %q", method, path, from, resp.Status, data)
	}
	return BucketResponse{value, receipt.Region, strings.Contains(strings.ToLower(head), "\nage:")}, err
}

// AwaitLocalReads reads a key until the gateway's own node serves 20 reads in a row.
func (c *StateCluster) AwaitLocalReads(ctx context.Context, region perigee.Region, key string) error {
	return cluster.Until(ctx, 3*time.Minute, "local reads in "+string(region), func() error {
		for range 20 {
			if r, err := c.Bucket(ctx, region, http.MethodGet, key, ""); err != nil || r.RanIn != region || !r.Local {
				return errors.Join(err, fmt.Errorf("the response is %+v", r))
			}
		}
		return nil
	})
}

// BytesOnDisk returns how many bytes of a node's files are occurrences of a text.
func (c *StateCluster) BytesOnDisk(region perigee.Region, text string) (n int, err error) {
	err = filepath.WalkDir(c.In[region].Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var data []byte
			data, err = os.ReadFile(path)
			n += len(text) * bytes.Count(data, []byte(text))
		}
		if errors.Is(err, fs.ErrNotExist) { // the node has just deleted it
			return nil
		}
		return err
	})
	return n, err
}

// Close stops the nodes.
func (c *StateCluster) Close() error {
	for _, client := range c.gateways {
		client.CloseIdleConnections()
	}
	return c.Lab.Close()
}

//go:build linux

package paths

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// AddRelay joins a node through which the gateway reaches the worker in the given round-trip time.
func (p *Path) AddRelay(ctx context.Context, region perigee.Region, total time.Duration) (*cluster.Member, error) {
	m, err := p.Join(ctx, perigee.NodeID(region+"-1"), region, lab.NodeConfig{})
	if err != nil {
		return nil, err
	}
	p.Lab.Link(p.Gateway.Node, m.Node, lab.LinkConfig{RTT: total / 2})
	p.Lab.Link(m.Node, p.Worker.Node, lab.LinkConfig{RTT: total / 2})
	return m, cluster.WaitInSync(ctx, time.Minute, p.Members()...)
}

// Break drops all packets between the gateway and the worker until Lab.Heal is called.
func (p *Path) Break() { p.Lab.Partition([]*lab.Node{p.Gateway.Node}, []*lab.Node{p.Worker.Node}) }

// WaitRelay waits until a function responds with a receipt that names a relay's region, or none if that is "".
func (p *Path) WaitRelay(ctx context.Context, function string, relay perigee.Region) error {
	return cluster.Until(ctx, time.Minute, fmt.Sprintf("wait for the relay %q", relay), func() error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+function+".lab/", nil)
		if err != nil {
			return err
		}
		resp, err := p.Forwarded.Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if receipt, _ := edgeproxy.ReceiptOf(resp.Header); resp.StatusCode != http.StatusOK || receipt.Relay != relay {
			return fmt.Errorf("%s with the receipt %s", resp.Status, resp.Header.Get(edgeproxy.ReceiptHeader))
		}
		return nil
	})
}

package node

import (
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/edgeproxy/otlp"
)

// initTraces sets up the export of spans, if the node has a collector.
func (n *Node) initTraces() (err error) {
	if n.cfg.TraceEndpoint == "" {
		return nil
	}

	n.traceExporter, err = otlp.New(otlp.Config{
		Endpoint: n.cfg.TraceEndpoint,
		Node:     n.ID(),
		Region:   n.Claims().Region,
		Logger:   n.log,
	})
	return err
}

// spans returns the receiver of finished spans, or nil if tracing is off.
func (n *Node) spans() edgeproxy.Spans {
	if n.traceExporter == nil {
		return nil
	}
	return n.traceExporter
}

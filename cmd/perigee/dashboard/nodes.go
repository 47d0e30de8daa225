package dashboard

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// nodeRow is a node as pages show it.
type nodeRow struct {
	admin.NodeStatus
	City string
}

// Up reports whether the node's load and other reported values are current.
func (n nodeRow) Up() bool { return n.State == perigee.NodeAlive || n.State == perigee.NodeSuspect }

// Badge summarizes the node's condition.
func (n nodeRow) Badge() badge {
	switch {
	case n.State == perigee.NodeLeft:
		return badge{bad, "Stopped"}
	case !n.Up():
		return badge{bad, "Down"}
	case n.Twin != "":
		return badge{bad, "On two machines"}
	case n.State == perigee.NodeSuspect:
		return badge{warning, "Not responding"}
	case n.Draining:
		return badge{warning, "Draining"}
	case n.Full:
		return badge{warning, "Disk full"}
	}
	return badge{good, "Up"}
}

// Loaded returns the number of revisions that the node keeps in memory.
func (n nodeRow) Loaded() (count int) {
	for _, w := range n.Revisions {
		if w == perigee.Warm {
			count++
		}
	}
	return count
}

// Started returns when the node's process started.
func (n nodeRow) Started() time.Time { return time.UnixMilli(int64(n.Incarnation)) }

// Clock describes the node's clock relative to the median of its peers.
func (n nodeRow) Clock() string {
	switch off := time.Duration(n.ClockOff); {
	case off > 0:
		return off.String() + " behind"
	case off < 0:
		return (-off).String() + " ahead"
	}
	return "In sync"
}

// NodesUp returns the number of nodes that are up.
func (v *visit) NodesUp() (count int) {
	for _, n := range v.Nodes {
		if n.Up() {
			count++
		}
	}
	return count
}

func nodesPage(v *visit) page {
	region := perigee.Region(v.Query.Get("region"))
	rows := slices.DeleteFunc(slices.Clone(v.Nodes), func(n nodeRow) bool { return region != "" && n.Region != region })
	if len(rows) == 0 {
		return notFound("The cluster has no nodes in the region " + string(region) + ".")
	}
	slices.SortStableFunc(rows, func(a, b nodeRow) int { return cmp.Compare(b.Badge().Health.rank(), a.Badge().Health.rank()) })
	return page{Template: "nodes", Title: "Nodes", Section: "nodes", Commands: []string{"node ls"}, Data: rows}
}

// nodeView is the data of a node's page.
type nodeView struct {
	nodeRow
	Problems  []admin.Problem
	Gateway   result[*trafficReport] // requests that entered at the node
	Functions result[[]admin.FunctionStatus]
	Replicas  []replicaRow
	Certs     result[[]admin.CertStatus]
}

type replicaRow struct {
	Function string
	Revision perigee.RevisionID
	admin.Replica
}

const maxCertificateRows = 50

func nodePage(v *visit) page {
	id := perigee.NodeID(v.request.PathValue("id"))
	at := slices.IndexFunc(v.Nodes, func(n nodeRow) bool { return n.ID == id })
	if at < 0 {
		return notFound("The cluster has no node named " + string(id) + ". It may have been removed.")
	}
	n := nodeView{nodeRow: v.Nodes[at]}
	status, functions := v.statusQuery().start(v), v.functionsQuery().start(v)
	certs := query[[]admin.CertStatus]{"certificates", "", 30 * time.Second, queryCertificates}.start(v)
	if n.Up() {
		n.Gateway = v.trafficQuery(v.Range, admin.TrafficQuery{Node: id, Groups: []admin.Grouping{admin.ByTime}}).load(v)
	}
	if n.Gateway.OK && n.Gateway.Value.Missing() != nil { // the only node that was asked has not responded
		n.Gateway = result[*trafficReport]{Err: errors.New(n.Gateway.Value.Missing()[0].Missing)}
	}
	n.Problems = problemsOf(status(), func(p admin.Problem) bool {
		return p.Subject.Node == id || p.Subject == admin.Subject{Region: n.Region}
	})
	n.Functions, n.Certs = functions(), certs()
	for _, f := range n.Functions.Value {
		for _, h := range f.Replicas {
			if h.Node == id {
				n.Replicas = append(n.Replicas, replicaRow{f.Name, f.Live.ID, h})
			}
		}
	}
	return page{Template: "node", Title: string(id), Section: "nodes", Commands: []string{"node ls", "cert ls"}, Data: n}
}

// queryCertificates lists failing orders first, and then the certificates that expire soonest.
func queryCertificates(ctx context.Context, c Cluster) ([]admin.CertStatus, error) {
	certs, err := c.Certs(ctx)
	urgency := func(c admin.CertStatus) int {
		return slices.Index([]bool{c.Error != "", !c.Expires.IsZero(), true}, true)
	}
	slices.SortStableFunc(certs, func(a, b admin.CertStatus) int {
		return cmp.Or(cmp.Compare(urgency(a), urgency(b)), a.Expires.Compare(b.Expires))
	})
	return certs, err
}

// FirstCerts returns the certificates that the page lists.
func (n nodeView) FirstCerts() []admin.CertStatus {
	return n.Certs.Value[:min(len(n.Certs.Value), maxCertificateRows)]
}

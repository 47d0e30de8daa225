package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// Each node writes the records that it knows to its own stream, and a Reader merges the streams as gossip would. There is no
// writer to elect, and a node that is cut off from the others cannot hide their newer records.

const (
	// Heartbeat is the longest time between two segments of a running node.
	Heartbeat = time.Hour
	// mergeWindow excludes the streams of nodes that had long been stopped.
	mergeWindow = 3 * Heartbeat
)

// Item is a line of JSON in the full copies and segments of a node's stream. One field is set.
type Item struct {
	Record  []byte         `json:"record,omitempty"`
	Removed perigee.Digest `json:"removed,omitzero"`  // the ID of a record that was garbage-collected
	Journal []byte         `json:"journal,omitempty"` // a line of the history of changes
	Facts   *Facts         `json:"facts,omitempty"`

	SecretKey []byte `json:"secret_key,omitempty"` // the content key of an envelope in a record (secrets.go)
	Settings  string `json:"settings,omitempty"`   // the node's node.toml, without credentials
}

// Facts are the things that a restore needs and that no record states.
type Facts struct {
	Fallbacks []backupfile.Fallback `json:"fallbacks,omitempty"`
	Services  []string              `json:"services,omitempty"` // the names in s3_services
	Service   string                `json:"service,omitempty"`  // the name of the destination
	Region    perigee.Region        `json:"region"`             // the region of the destination
	Behind    map[string]Lag        `json:"behind,omitempty"`   // the groups that the node leads and fails to upload
	Addresses backupfile.Addresses  `json:"addresses,omitempty"`
}

// Cluster is the metadata of a cluster as of a time.
type Cluster struct {
	ID      perigee.ClusterID
	Epoch   uint32
	Genesis []byte
	Node    perigee.NodeID // the node that wrote last
	Time    time.Time      // the time at which it did
	Records [][]byte       // the input of gossip.OpenPast
	Journal []byte
	Facts
	Uploads Uploads
	Damaged []*DamageError // the damaged objects for which the streams of other nodes stood in
}

// readCluster fills r.Cluster.
func (r *Reader) readCluster(ctx context.Context) error {
	c, epoch := &r.Cluster, r.site.epoch
	c.ID, c.Epoch, c.Genesis = epoch.Genesis.Cluster, epoch.Number, epoch.Raw
	if err := r.readForks(ctx); err != nil {
		return err
	}
	spans, err := r.locateNodes(ctx)
	if err != nil {
		return err
	}
	r.nodes = spans
	records, read := map[perigee.Digest][]byte{}, map[perigee.Digest]bool{}
	c.Uploads = Uploads{ends: map[perigee.NodeID]time.Time{}, behind: map[perigee.NodeID]map[string]Lag{}}
	for _, sp := range spans {
		id := perigee.NodeID(path.Base(sp.dir))
		if sp.last.Time.After(c.Uploads.ends[id]) {
			c.Uploads.ends[id] = sp.last.Time
		}
		// The side of a fork that has stopped may have the only copy of some records.
		outdated := spans[0].last.Time.Sub(sp.last.Time) > mergeWindow && !slices.ContainsFunc(r.forks, func(f Fork) bool { return f.Stream.name == sp.name })
		if (read[sp.last.Records] && !sp.more) || outdated {
			continue
		}
		var node nodeContents
		_, err := r.replay(ctx, sp, &node)
		switch {
		case asDamage(err) != nil:
			c.Damaged = append(c.Damaged, asDamage(err))
			continue
		case errors.Is(err, ErrWrongKey) && c.Node != "": // the node had not learned of the key
			continue
		case err != nil:
			return err
		case c.Node == "":
			c.Node, c.Time, c.Facts = sp.last.Author, sp.last.Time, node.facts
		}
		if len(node.journal) > len(c.Journal) {
			c.Journal = node.journal
		}
		c.Services = slices.Compact(slices.Sorted(slices.Values(append(c.Services, node.facts.Services...))))
		maps.Copy(records, node.records)
		c.Uploads.behind[id] = node.facts.Behind
		read[sp.last.Records] = true
	}
	if c.Node == "" {
		return c.Damaged[0]
	}
	c.Uploads.overdue = c.Time.Add(-Heartbeat - silenceLimit)
	for _, raw := range records {
		if rec, err := record.DecodeTrusted(raw); err == nil { // replay has decoded it before
			c.Uploads.noteRecord(rec.HLC.Time(), c.Time)
		}
	}
	c.Records, err = gossip.MergeRecords(c.Genesis, slices.Collect(maps.Values(records)), bundle.CheckStoredManifest)
	return err
}

// locateNodes returns the streams of the nodes, most recent first.
func (r *Reader) locateNodes(ctx context.Context) (spans []*span, err error) {
	var further Forks
	if r.history < FirstHistory {
		further = r.forks
	}
	streams, err := r.site.streams(ctx, nodesDir, further)
	if err != nil {
		return nil, err
	}
	absent := ErrNoCopy
	for _, st := range streams {
		switch sp, err := r.locate(ctx, r.follow(st)); {
		case err == nil:
			spans = append(spans, sp)
		case asDamage(err) != nil:
			r.Cluster.Damaged = append(r.Cluster.Damaged, asDamage(err))
		case errors.Is(err, ErrNoCopy):
			absent = err
		default:
			return nil, err
		}
	}
	if len(spans)+len(r.Cluster.Damaged) == 0 {
		return nil, absent
	}
	slices.SortFunc(spans, func(a, b *span) int { return b.last.Time.Compare(a.last.Time) })
	return spans, nil
}

type nodeContents struct {
	records map[perigee.Digest][]byte
	journal []byte
	facts   Facts

	secretKeys [][]byte
	settings   string
}

func (n *nodeContents) load(c Copy, r io.Reader) error {
	if c.Bytes > backupfile.MaxRecords {
		return fmt.Errorf("the backup has more than %d bytes of records", backupfile.MaxRecords)
	}
	*n = nodeContents{records: map[perigee.Digest][]byte{}}
	return n.read(r, time.Time{})
}

func (n *nodeContents) apply(changes []byte, until time.Time) error {
	return n.read(bytes.NewReader(changes), until)
}

func (n *nodeContents) read(r io.Reader, until time.Time) error {
	for items := json.NewDecoder(r); ; {
		var item Item
		switch err := items.Decode(&item); {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case item.Record != nil:
			rec, err := record.Decode(item.Record)
			if err != nil {
				return err
			}
			if until.IsZero() || !rec.HLC.Time().After(until) {
				n.records[record.ID(item.Record)] = item.Record
			}
		case item.SecretKey != nil:
			n.secretKeys = append(n.secretKeys, item.SecretKey)
		case !until.IsZero(): // only records have a time of their own
		case item.Settings != "":
			n.settings = item.Settings
		case item.Facts != nil:
			n.facts = *item.Facts
		case item.Journal != nil:
			n.journal = append(n.journal, item.Journal...)
		default:
			delete(n.records, item.Removed)
		}
	}
}

package state

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// maxPart is how many bytes a part of a dump has at most.
const maxPart = 64 << 20

// Dump gives all that a function keeps to part, one after the other: what Restorer takes. The parts are those that a
// standby gets.
func (s *Service) Dump(ctx context.Context, function string, part func([]byte) error) error {
	h, err := Home(s.cfg.View(), function)
	if err != nil {
		return err
	}
	if rule, ok := mayHave(s.cfg.View(), function, s.cfg.Self); !ok {
		return fmt.Errorf("%s may not have the state of %s: %s", s.cfg.Self.ID, function, rule)
	}
	for next := map[string]uint64{}; ; {
		var body []byte
		if h.Node == s.cfg.Self.ID {
			p, err := s.awaitPart(ctx, function)
			if err != nil {
				return err
			}
			if body, _, err = p.page(logPage{Number: h.Number}, next); err != nil {
				return err
			}
		} else if body, err = s.askPage(ctx, function, h.Node, next); err != nil {
			return err
		}
		line, _, _ := bytes.Cut(body, []byte("\n"))
		var page logPage
		if err := json.Unmarshal(line, &page); err != nil {
			return fmt.Errorf("read the state of %s: %w", function, err)
		}
		if err := part(body); err != nil || page.Whole {
			return err
		}
		for _, b := range page.Buckets {
			next[b.Name] = b.Next
		}
	}
}

func (s *Service) askPage(ctx context.Context, function string, node perigee.NodeID, next map[string]uint64) ([]byte, error) {
	text, err := json.Marshal(logRequest{Next: next, Once: true})
	if err != nil {
		return nil, err
	}
	return s.tell(ctx, node, "log/"+function, text)
}

// Restorer writes dumps into the directory of a node that does not run, which is their functions' home when it starts.
type Restorer struct {
	engine  *engine.Engine
	buckets map[[2]string]*engine.Bucket // by function and name
	numbers map[string]uint64            // by function: the number of its next home
	staged  bool                         // the node is running and must not serve the buckets yet
}

// OpenRestorer opens a directory, which is made at the first part.
func OpenRestorer(dir string) (*Restorer, error) {
	e, err := engine.Open(engine.Config{Dir: dir})
	return &Restorer{engine: e, buckets: map[[2]string]*engine.Bucket{}, numbers: map[string]uint64{}}, err
}

// Close ends the work. What was written is on the disk.
func (r *Restorer) Close() { r.engine.Close() }

// Add writes a part of a function's dump.
func (r *Restorer) Add(function string, part []byte) error {
	in := bufio.NewReader(bytes.NewReader(part))
	line, err := in.ReadBytes('\n')
	var page logPage
	if err := errors.Join(err, json.Unmarshal(line, &page)); err != nil {
		return fmt.Errorf("restore the state of %s: %w", function, err)
	}
	r.numbers[function] = page.Number + 1
	if len(page.Buckets) == 0 && !r.staged { // at its start, the node claims only functions of which it has a bucket
		page.Buckets = []logBucket{{Name: Events}}
	}
	for _, one := range page.Buckets {
		name := [2]string{function, one.Name}
		if r.buckets[name] == nil { // its number is one that no version has yet
			info := engine.Info{Function: function, Name: one.Name, Limits: one.Limits, Number: page.Number + 1, Since: time.Now().Unix()}
			if r.staged {
				info.Role = aside
			}
			b, err := r.engine.Create(info)
			if err != nil {
				return err
			}
			r.buckets[name] = b
		}
		var list []*engine.Entry
		for range one.Entries {
			e, err := engine.Read(in)
			if err != nil {
				return fmt.Errorf("restore the state of %s: %w", function, err)
			}
			list = append(list, e)
		}
		if err := r.buckets[name].PutNew(list); err != nil {
			return err
		}
	}
	return nil
}

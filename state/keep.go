package state

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// keepRemoved is how long a bucket stays that no manifest declares any more: who declares it again has it back.
const keepRemoved = 30 * 24 * time.Hour

// Kept is a bucket on a node's disk.
type Kept struct {
	Function string         `json:"function"`
	Bucket   string         `json:"bucket"`
	Node     perigee.NodeID `json:"node"`
	ID       string         `json:"id"`   // on that node
	Role     string         `json:"role"` // one of the constants below
	Keys     int            `json:"keys"` // those removed in the last days included
	Bytes    int64          `json:"bytes"`
	Since    time.Time      `json:"since,omitzero"`  // when the role began
	Until    time.Time      `json:"until,omitzero"`  // when it will be deleted
	Whole    time.Time      `json:"whole,omitzero"`  // when a copy surely had everything
	Number   uint64         `json:"number"`          // the home's
	Limits   engine.Limits  `json:"limits,omitzero"` // the bucket's
}

// The roles of a Kept bucket.
const (
	KeptHome    = "home"
	KeptCopy    = "copy"
	KeptPartial = "part of a copy" // it is being made
	KeptNATS    = "in NATS"        // the operator's, as the node sees it
	KeptAside   = "set aside"      // it lost against a promotion, with what it had taken since
	KeptRemoved = "removed"        // no manifest declares it any more
)

// Kept lists the buckets of a function that are here; "" = of all.
func (s *Service) Kept(function string) (list []Kept, err error) {
	e, err := s.opened()
	if e == nil {
		return nil, err
	}
	for _, b := range e.Buckets() {
		info := b.Info()
		if function != "" && function != info.Function {
			continue
		}
		size, err := b.Size()
		if err != nil {
			return nil, err
		}
		k := Kept{
			Function: info.Function, Bucket: info.Name, Node: s.cfg.Self.ID, ID: b.ID(), Role: KeptHome, Keys: size.Keys, Bytes: size.Bytes,
			Since: time.Unix(info.Since, 0).UTC(), Number: info.Number, Limits: info.Limits,
		}
		switch {
		case info.Role == aside:
			k.Role = KeptAside
		case info.Partial:
			k.Role = KeptPartial
		case info.Role != live:
			k.Role = KeptCopy
			if p := s.here(info.Function); p != nil {
				p.mu.Lock()
				k.Whole = p.whole
				p.mu.Unlock()
			}
		case info.Removed > 0:
			k.Role, k.Since = KeptRemoved, time.Unix(info.Removed, 0).UTC()
			k.Until = k.Since.Add(keepRemoved)
		}
		list = append(list, k)
	}
	return list, nil
}

// tend has the buckets of a function whose home this node is follow its manifest.
func (s *Service) tend(v *perigee.View, function string, now time.Time) error {
	p := s.here(function)
	if p == nil {
		return nil
	}
	p.gate.RLock()
	defer p.gate.RUnlock()
	if p.role != live {
		return nil
	}
	for name, b := range p.all() {
		info, has := b.Info(), false
		if m, frozen := s.manifestFor(v, function, name); m != nil {
			var limits engine.Limits
			if limits, has = s.declared(m, name); has && !frozen {
				info.Limits = limits
			}
		}
		switch {
		case has:
			info.Removed = 0
		case info.Removed == 0:
			info.Removed = now.Unix()
		case now.Sub(time.Unix(info.Removed, 0)) > keepRemoved:
			if err := p.drop(name, b); err != nil {
				return err
			}
			continue
		}
		if err := b.SetInfo(info); err != nil {
			return err
		}
	}
	return nil
}

// Exported is a key in an export: a line of JSON.
type Exported struct {
	Key      string    `json:"key"`
	Value    *string   `json:"value,omitempty"`  // if it is text
	Base64   []byte    `json:"base64,omitempty"` // if not
	Type     string    `json:"type,omitempty"`
	ETag     string    `json:"etag"`
	Modified time.Time `json:"modified"`
}

// Data returns the value.
func (e *Exported) Data() []byte {
	if e.Value != nil {
		return []byte(*e.Value)
	}
	return e.Base64
}

// export writes what a bucket has, the latest written last.
func export(b store, w io.Writer) error {
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	written := map[string]bool{} // an update moves a key to the end of the log
	for from := uint64(1); from > 0; {
		list, next, err := b.List("", from, logLimit)
		if err != nil {
			return err
		}
		for _, e := range list {
			if gone(b, e) || written[e.Key] {
				continue
			}
			written[e.Key] = true
			x := Exported{Key: e.Key, Type: e.Type, ETag: etag(e.Version), Modified: e.Time}
			if utf8.Valid(e.Value) {
				text := string(e.Value)
				x.Value = &text
			} else {
				x.Base64 = e.Value
			}
			if err := out.Encode(x); err != nil {
				return err
			}
		}
		from = next
	}
	return nil
}

// Export writes a bucket that is here or in NATS, whatever its role: a line of JSON for each key (Exported).
func (s *Service) Export(function, id string, w io.Writer) error {
	name, named := strings.CutPrefix(id, engine.RemoteID(function, ""))
	if m, _ := s.manifestFor(s.cfg.View(), function, name); named && m != nil && s.inNATS(m, name) {
		b, err := s.remote(function, name, m.State[name])
		if err != nil {
			return err
		}
		return export(b, w)
	}
	e, err := s.opened()
	if err != nil {
		return err
	}
	if e != nil {
		for _, b := range e.Buckets() {
			if b.ID() == id && b.Info().Function == function {
				return export(newBucket(b), w)
			}
		}
	}
	return &problem{http.StatusNotFound, fmt.Sprintf("%s has no bucket %q of %s: `perigee state ls` lists them", s.cfg.Self.ID, id, function)}
}

// serveManage does for another node, which asks for a person, what only this one can.
func (s *Service) serveManage(mux *http.ServeMux) {
	mux.HandleFunc("GET /state/kept", answering(func(r *http.Request) (*http.Response, error) {
		if _, ok := s.cfg.Peer(r); !ok {
			return nil, errNoPeer
		}
		list, err := s.Kept(r.URL.Query().Get("function"))
		if err != nil {
			return nil, err
		}
		b, err := json.Marshal(list)
		return respond(r, http.StatusOK, http.Header{}, b), err
	}))
	mux.HandleFunc("GET /state/export/{function}/{id}", s.admitted(func(r *http.Request) (*http.Response, error) {
		out, in := io.Pipe()
		go func() { in.CloseWithError(s.Export(r.PathValue("function"), r.PathValue("id"), in)) }() // ends with the body
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: out}, nil
	}))
	mux.HandleFunc("POST /state/move/{function}", s.admitted(func(r *http.Request) (*http.Response, error) {
		return done(r, s.Move(r.Context(), r.PathValue("function"), perigee.NodeID(r.URL.Query().Get("to"))))
	}))
	mux.HandleFunc("POST /state/promote/{function}", s.admitted(func(r *http.Request) (*http.Response, error) {
		return done(r, s.Promote(r.Context(), r.PathValue("function"), r.URL.Query().Get("force") != ""))
	}))
}

func done(r *http.Request, err error) (*http.Response, error) {
	if err != nil {
		return nil, &problem{http.StatusConflict, err.Error()}
	}
	return respond(r, http.StatusNoContent, http.Header{}, nil), nil
}

package worker

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Language engines run functions that are deployed as source code (see package engine). Engines in use are saved in the
// bundle store under their digest, because an upgraded binary may embed different ones. A node that needs an older
// engine downloads it from a peer. Engines are public, so any member may do so.

// sourceProgram returns a revision's source program, or nil if the bundle contains a Wasm module.
func (r *Replicator) sourceProgram(rev *perigee.Revision, b *bundle.Bundle) *runtime.Program {
	if b.Source == nil {
		return nil
	}
	d := rev.Manifest.Engine
	return &runtime.Program{
		Engine:    d,
		Component: func(ctx context.Context) ([]byte, error) { return r.readEngine(ctx, d) },
		Files:     b.Source,
		Places:    logTranslator(&rev.Manifest, b.Source),
		Modified:  rev.Created,
	}
}

// keepEngine makes sure that the store has a revision's engine, even if the runtime has no need to read it. An embedded
// engine is stored in the background, because it is only needed from there after an upgrade.
func (r *Replicator) keepEngine(ctx context.Context, d perigee.Digest) error {
	defer r.Use(d)()
	e := engine.Find(d)
	switch {
	case r.cfg.Store.Has(d):
	case e == nil:
		return r.fetchEngine(ctx, d)
	case r.tryAddBackgroundTask():
		go func() {
			defer r.goroutines.Done()
			defer r.Use(d)()
			if _, err, _ := r.downloadGroup.Do("engine "+d.String(), func() (any, error) { return nil, r.storeEngine(r.lifetimeCtx, d) }); err != nil {
				r.log.Warn("failed to store a language engine for use after an upgrade", "language", e.Language, "digest", d, "err", err)
			}
		}()
	}
	return nil
}

// readEngine returns the WebAssembly module of the language engine with the given digest.
func (r *Replicator) readEngine(ctx context.Context, d perigee.Digest) ([]byte, error) {
	defer r.Use(d)()
	if e := engine.Find(d); e != nil {
		return e.Component()
	}
	if err := r.keepEngine(ctx, d); err != nil {
		return nil, err
	}
	in, _, err := r.cfg.Store.Open(d)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return io.ReadAll(in)
}

// storeEngine copies an embedded or locally installed engine into the store so that peers can download it.
func (r *Replicator) storeEngine(ctx context.Context, d perigee.Digest) error {
	e := engine.Find(d)
	if e == nil || r.cfg.Store.Has(d) {
		return nil
	}
	b, err := e.Component()
	if err != nil {
		return err
	}
	return r.cfg.Store.Put(ctx, d, int64(len(b)), bytes.NewReader(b))
}

// HasEngine reports whether an engine is on this node, or on another that is up.
func (r *Replicator) HasEngine(ctx context.Context, d perigee.Digest) bool {
	return engine.Find(d) != nil || r.cfg.Store.Has(d) || r.tryPeers(func(id perigee.NodeID) error {
		resp, err := r.requestEngine(ctx, http.MethodHead, d, id)
		if err == nil {
			resp.Body.Close()
		}
		return err
	}) == nil
}

// TakeEngine stores an engine for an upcoming deploy.
func (r *Replicator) TakeEngine(ctx context.Context, d perigee.Digest, size int64, in io.Reader) error {
	if err := r.roomForBundle(perigee.Bytes(size)); err != nil {
		return err
	}
	release := r.Use(d)
	defer time.AfterFunc(DeployTime, release) // the upload itself may take longer than DeployTime
	return r.cfg.Store.Put(ctx, d, size, in)
}

// fetchEngine gets an engine from the nearest peer that has it.
func (r *Replicator) fetchEngine(ctx context.Context, d perigee.Digest) error {
	err := r.tryPeers(func(id perigee.NodeID) error { return r.fetchEngineFrom(ctx, d, id) })
	if err != nil {
		return fmt.Errorf("no running node has engine %s: deploy the function again: %w", d.Short(), err)
	}
	return nil
}

// tryPeers calls ask for each running peer, nearest first, until one call succeeds.
func (r *Replicator) tryPeers(ask func(perigee.NodeID) error) error {
	var peers []perigee.NodeID
	for id, p := range r.cfg.Gossip.View().Observed.Nodes {
		if id != r.cfg.Self().ID && p.State == perigee.NodeAlive {
			peers = append(peers, id)
		}
	}
	err := fmt.Errorf("no other node is up")
	for _, id := range r.Nearest(peers) {
		if err = ask(id); err == nil {
			return nil
		}
	}
	return err
}

func (r *Replicator) fetchEngineFrom(ctx context.Context, d perigee.Digest, id perigee.NodeID) error {
	// The first wait is longer than the others, because the peer may have to unpack and store the engine.
	request, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	alarm := time.AfterFunc(baseDownloadTimeout, func() { cancel(fmt.Errorf("the download from %s stalled", id)) })
	defer alarm.Stop()

	resp, err := r.requestEngine(request, http.MethodGet, d, id)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return r.cfg.Store.Put(ctx, d, resp.ContentLength, io.LimitReader(idleTimerReader{resp.Body, alarm}, resp.ContentLength))
}

func (r *Replicator) requestEngine(ctx context.Context, method string, d perigee.Digest, id perigee.NodeID) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://perigee/bundles/engines/"+d.String(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := r.cfg.Control(id).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, fmt.Errorf("%s: %s", id, peercall.ErrorText(resp.Body))
	}
	return resp, nil
}

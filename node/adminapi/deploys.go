package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
)

// Limits on request bodies.
const (
	MaxManifestBytes     = 256 << 10 // a manifest as JSON may be four times as large as the limit for TOML
	MaxRecordsPerRequest = 64
)

// Deploys accepts deploys and other signed records.
type Deploys struct {
	*Member

	Replicator *worker.Replicator
	Deployer   *deploy.Deployer
}

func readManifest(r *http.Request) (*perigee.Manifest, error) {
	var m perigee.Manifest
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, MaxManifestBytes)).Decode(&m); err != nil {
		return nil, fmt.Errorf("read the manifest: %w", err)
	}
	return &m, nil
}

func (api *Deploys) servePlan(r *http.Request) (any, error) {
	m, err := readManifest(r)
	if err != nil {
		return nil, err
	}
	v := api.View()
	if err := deploy.CheckManifest(m, v.Desired.Regions); err != nil {
		return nil, err
	}
	fn := &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: *m}}
	return placement.Foresee(v, fn), nil
}

func (api *Deploys) serveCheckRestore(r *http.Request) (any, error) {
	m, err := readManifest(r)
	if err != nil {
		return nil, err
	}
	return struct{}{}, api.Deployer.CheckRestore(r.Context(), m)
}

func (api *Deploys) serveSubmitRecords(r *http.Request) (any, error) {
	frames, err := admin.ReadFrames(r.Body, MaxRecordsPerRequest)
	if err != nil {
		return nil, err
	}
	if len(frames) == 0 {
		return nil, errors.New("the request contains no record")
	}
	if slices.ContainsFunc(frames, isDomainRecord) {
		return nil, errors.New("send the records of domains to /v1/domains")
	}
	if err := api.Deployer.CheckRecords(r.Context(), frames...); err != nil {
		return nil, err
	}
	if err := api.Deployer.StartPromoted(r.Context(), frames...); err != nil {
		return nil, err
	}
	ack, err := api.Gossip.Submit(context.WithoutCancel(r.Context()), frames...)
	if err != nil {
		return nil, err
	}
	return admin.Ack{Stored: ack.Stored}, nil
}

// serveTrySecrets handles POST /v1/functions/{function}/secrets/try. The body has signed records, which are not stored.
func (api *Deploys) serveTrySecrets(r *http.Request) (any, error) {
	frames, err := admin.ReadFrames(r.Body, MaxRecordsPerRequest)
	if err != nil {
		return nil, err
	}
	return struct{}{}, api.Deployer.TrySecrets(r.Context(), r.PathValue("function"), frames)
}

func (api *Deploys) serveDeploy(w http.ResponseWriter, r *http.Request) {
	body := peercall.PacedReader(w, r, time.Now().Add(deploy.UploadTimeout))
	revision, err := admin.ReadFrame(body)
	if err != nil {
		WriteError(w, http.StatusBadRequest, fmt.Errorf("read the revision record: %w", err))
		return
	}
	pointer, err := admin.ReadFrame(body)
	if err != nil {
		WriteError(w, http.StatusBadRequest, fmt.Errorf("read the record that makes the revision live: %w", err))
		return
	}
	// Progress events are streamed while the bundle is still being uploaded.
	conn := http.NewResponseController(w)
	_ = conn.EnableFullDuplex() // only needed for HTTP/1
	w.Header().Set("Content-Type", "application/x-ndjson")
	enc := json.NewEncoder(w)
	send := func(e admin.DeployEvent) {
		_ = enc.Encode(e) // a disconnect cancels the request's context
		_ = conn.Flush()
	}

	var last admin.DeployEvent
	if on := r.URL.Query().Get("uploaded"); on != "" {
		_, _ = io.CopyN(io.Discard, body, 1) // net/http notices a disconnect only after the end of the body
		last, err = api.Deployer.DeployUploaded(r.Context(), revision, pointer, perigee.NodeID(on), send)
	} else {
		last, err = api.Deployer.Deploy(r.Context(), revision, pointer, body, send)
	}
	if err != nil {
		last = admin.DeployEvent{Error: err.Error(), Output: deploy.StartOutput(err)}
		if errors.Is(err, peercall.ErrRestarts) {
			last.Code = admin.CodeRestarting
		} else if errors.Is(err, admin.ErrUploadUnusable) {
			last.Code = admin.CodeUploadUnusable
		}
	}
	send(last)
	// In full-duplex mode, net/http requires the handler to consume the request body. The client is still uploading if
	// the bundle was rejected or already stored.
	if r.ProtoMajor == 1 {
		_, _ = io.Copy(io.Discard, io.LimitReader(body, int64(deploy.MaxArchive)))
	}
}

func (api *Deploys) serveHasEngine(r *http.Request) (any, error) {
	d, err := perigee.ParseDigest(r.PathValue("digest"))
	return err == nil && api.Replicator.HasEngine(r.Context(), d), err
}

// serveEngine handles POST /v1/engines?size=BYTES. The body contains a deploy's records followed by its language
// engine.
func (api *Deploys) serveEngine(w http.ResponseWriter, r *http.Request) {
	size, err := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	if err == nil {
		err = api.Deployer.TakeEngine(r.Context(), size, peercall.PacedReader(w, r, time.Now().Add(deploy.UploadTimeout)))
	}
	writeResult(w, struct{}{}, err)
}

func (api *Deploys) serveLayers(w http.ResponseWriter, r *http.Request) {
	answer, err := api.Deployer.ServeLayers(w, r)
	writeResult(w, answer, err)
}

func (api *Deploys) serveUploads(w http.ResponseWriter, r *http.Request) {
	answer, err := api.Deployer.ServeUploads(w, r, access.CallerKey(r))
	writeResult(w, answer, peercall.OrRestarts(r.Context(), err))
}
